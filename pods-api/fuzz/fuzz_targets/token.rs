//! An arbitrary bearer token never panics.
#![no_main]

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use libfuzzer_sys::fuzz_target;
use pods_api_kubernetes::tokens::ServiceAccountToken;

fuzz_target!(|data: &[u8]| {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_500);
    let read = |text: &str| ServiceAccountToken::read_at_any_time(text)?.check_times(now);
    if let Ok(text) = std::str::from_utf8(data) {
        let _ = read(text);
    }
    // The parts are encoded here, so that the input reaches the JSON parser.
    let parts: Vec<_> = data.split(|byte| *byte == 0).map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
    let _ = read(&parts.join("."));
});
