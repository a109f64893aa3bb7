//! SETTINGS of this server and of its peers (RFC 9113 section 6.5).

use super::config::Http2Config;
use super::error::ConnectionError;
use super::flow::{DEFAULT_WINDOW, MAX_WINDOW};
use super::frame::{self, FrameKind, MAX_MAX_FRAME_SIZE, MIN_MAX_FRAME_SIZE};
use super::hpack;

pub(crate) const HEADER_TABLE_SIZE: u16 = 0x1;
pub(crate) const ENABLE_PUSH: u16 = 0x2;
const MAX_CONCURRENT_STREAMS: u16 = 0x3;
pub(crate) const INITIAL_WINDOW_SIZE: u16 = 0x4;
pub(crate) const MAX_FRAME_SIZE: u16 = 0x5;
const MAX_HEADER_LIST_SIZE: u16 = 0x6;

/// Appends the server's SETTINGS, and the WINDOW_UPDATE that sets the window of the connection.
pub(crate) fn append_settings(config: &Http2Config, out: &mut Vec<u8>) {
    // Each has its identifier, its value, and its default, which need not be sent.
    let settings = [
        (HEADER_TABLE_SIZE, config.header_table_size as u32, hpack::DEFAULT_TABLE_SIZE as u32),
        // By default, there is no limit.
        (MAX_CONCURRENT_STREAMS, config.max_concurrent_streams, u32::MAX),
        (INITIAL_WINDOW_SIZE, config.initial_window, DEFAULT_WINDOW),
        (MAX_FRAME_SIZE, config.max_frame_size, MIN_MAX_FRAME_SIZE),
        (MAX_HEADER_LIST_SIZE, config.header_list_limit as u32, u32::MAX),
    ];
    let mut payload = Vec::with_capacity(settings.len() * 6);
    for (id, value, default) in settings {
        if value != default {
            payload.extend_from_slice(&id.to_be_bytes());
            payload.extend_from_slice(&value.to_be_bytes());
        }
    }
    frame::append(out, FrameKind::SETTINGS, 0, 0, &payload);

    let increment = config.connection_window.saturating_sub(DEFAULT_WINDOW);
    if increment > 0 {
        frame::append_window_update(out, 0, increment);
    }
}

/// The settings of the peer that affect the frames of this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerSettings {
    /// The send window of a new stream.
    pub(crate) initial_window: u32,
    pub(crate) max_frame_size: u32,
    /// Whether the next field block must begin with a table size update, because the peer has made its
    /// dynamic table smaller (RFC 7541 section 4.2). This server does not use the table, but must confirm the
    /// change.
    pub(crate) must_shrink_table: bool,
}

impl PeerSettings {
    /// The settings before the first SETTINGS frame.
    pub(crate) const DEFAULT: Self =
        Self { initial_window: DEFAULT_WINDOW, max_frame_size: MIN_MAX_FRAME_SIZE, must_shrink_table: false };

    /// Applies the payload of a SETTINGS frame. Ignores unknown settings.
    pub(crate) fn apply(&mut self, payload: &[u8]) -> Result<(), ConnectionError> {
        let (settings, []) = payload.as_chunks::<6>() else {
            return Err(ConnectionError::frame_size("a SETTINGS frame is not a multiple of six bytes"));
        };
        for &[i0, i1, v0, v1, v2, v3] in settings {
            let value = u32::from_be_bytes([v0, v1, v2, v3]);
            match u16::from_be_bytes([i0, i1]) {
                HEADER_TABLE_SIZE if value < hpack::DEFAULT_TABLE_SIZE as u32 => {
                    self.must_shrink_table = true;
                }
                ENABLE_PUSH if value > 1 => {
                    return Err(ConnectionError::protocol("SETTINGS_ENABLE_PUSH is neither 0 nor 1"));
                }
                INITIAL_WINDOW_SIZE if value > MAX_WINDOW => {
                    return Err(ConnectionError::flow_control("SETTINGS_INITIAL_WINDOW_SIZE is too large"));
                }
                INITIAL_WINDOW_SIZE => self.initial_window = value,
                MAX_FRAME_SIZE if !(MIN_MAX_FRAME_SIZE..=MAX_MAX_FRAME_SIZE).contains(&value) => {
                    return Err(ConnectionError::protocol("SETTINGS_MAX_FRAME_SIZE is out of range"));
                }
                MAX_FRAME_SIZE => self.max_frame_size = value,
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::error::ErrorCode;
    use super::*;

    fn apply(settings: &[(u16, u32)]) -> Result<PeerSettings, ErrorCode> {
        let payload: Vec<u8> = settings
            .iter()
            .flat_map(|(id, value)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat())
            .collect();
        let mut peer = PeerSettings::DEFAULT;
        peer.apply(&payload).map(|()| peer).map_err(|error| error.code)
    }

    // RFC 9113 section 6.5.2
    #[test]
    fn values_out_of_range_are_rejected() {
        assert_eq!(apply(&[(ENABLE_PUSH, 2)]), Err(ErrorCode::PROTOCOL_ERROR));
        assert_eq!(apply(&[(INITIAL_WINDOW_SIZE, 1 << 31)]), Err(ErrorCode::FLOW_CONTROL_ERROR));
        assert_eq!(apply(&[(MAX_FRAME_SIZE, 16_383)]), Err(ErrorCode::PROTOCOL_ERROR));
        assert_eq!(apply(&[(MAX_FRAME_SIZE, 1 << 24)]), Err(ErrorCode::PROTOCOL_ERROR));
        assert_eq!(
            PeerSettings::DEFAULT.clone().apply(&[0; 5]).map_err(|e| e.code),
            Err(ErrorCode::FRAME_SIZE_ERROR)
        );
    }

    // RFC 9113 sections 6.5.2 and 6.5.3
    #[test]
    fn last_value_of_a_setting_counts_and_unknown_ones_are_ignored() {
        let peer = apply(&[
            (INITIAL_WINDOW_SIZE, 7),
            (0xbeef, 9),
            (MAX_CONCURRENT_STREAMS, 0),
            (INITIAL_WINDOW_SIZE, MAX_WINDOW),
            (MAX_FRAME_SIZE, 20_000),
            (ENABLE_PUSH, 0),
        ]);
        assert_eq!(
            peer,
            Ok(PeerSettings { initial_window: MAX_WINDOW, max_frame_size: 20_000, must_shrink_table: false })
        );
    }

    // RFC 7541 section 4.2
    #[test]
    fn smaller_table_needs_an_update_even_if_it_grows_again() {
        let peer = apply(&[(HEADER_TABLE_SIZE, 0), (HEADER_TABLE_SIZE, 4096)]).unwrap();
        assert!(peer.must_shrink_table);
        assert!(!apply(&[(HEADER_TABLE_SIZE, 65_536)]).unwrap().must_shrink_table);
    }

    #[test]
    fn only_settings_that_differ_from_the_defaults_are_sent() {
        let mut out = Vec::new();
        append_settings(&Http2Config::default(), &mut out);
        let settings = [0, 3, 0, 0, 4, 0, 0, 6, 0, 1, 0, 0];
        let update = (1u32 << 20) - 65_535;
        assert_eq!(out[..9], [0, 0, 12, 4, 0, 0, 0, 0, 0]);
        assert_eq!(out[9..21], settings);
        assert_eq!(out[21..30], [0, 0, 4, 8, 0, 0, 0, 0, 0]);
        assert_eq!(out[30..], update.to_be_bytes());
    }
}
