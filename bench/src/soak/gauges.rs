//! What the server holds, and must not hold ever more of.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Context as _;
use aya::maps::{HashMap, Map, MapData};
use pods_bench::units::Unit;

use super::server::SoakServer;

const ADMIN: &str = "127.0.0.1:9477";
const PINNED_MAP: &str = "sys/fs/bpf/pods-api/pods_cgroups";
/// The size of an entry, as `docs/reference/bpf-map.md` specifies it.
const ENTRY_BYTES: usize = 464;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The name and the unit of each gauge, and whether it must stay flat. The maps follow the number of pods.
pub(super) const GAUGES: [(&str, Unit, bool); 4] = [
    ("resident memory", Unit::Bytes, true),
    ("descriptors", Unit::Count, true),
    ("entries in the map of cgroups", Unit::Count, false),
    ("entries in the map of processes", Unit::Count, false),
];

/// The values of [`GAUGES`] at one time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gauges(pub(super) [f64; GAUGES.len()]);

impl Gauges {
    pub(super) fn read(server: &SoakServer) -> anyhow::Result<Self> {
        let mut admin = TcpStream::connect(ADMIN).context("connecting to the admin listener")?;
        admin.set_read_timeout(Some(TIMEOUT))?;
        admin.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let mut metrics = String::new();
        admin.read_to_string(&mut metrics).context("reading the metrics")?;
        let metric = |name: &str| {
            let value =
                metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
            value.with_context(|| format!("the server has no metric {name}"))
        };
        let map = MapData::from_pin(server.root.join(PINNED_MAP)).context("opening the map of cgroups")?;
        let cgroups = HashMap::<_, u64, [u8; ENTRY_BYTES]>::try_from(Map::HashMap(map))?.keys().count();
        Ok(Self([
            metric("process_resident_memory_bytes")?,
            metric("process_open_fds")?,
            cgroups as f64,
            metric("pods_api_kernel_processes")?,
        ]))
    }
}
