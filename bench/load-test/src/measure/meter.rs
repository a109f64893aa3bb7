//! Measures the costs of server and client at the same time.

use super::{Cost, Usage};

/// A running measurement.
#[derive(Debug)]
pub struct Meter {
    server_pid: u32,
    /// The name of a thread of the server whose cost does not count.
    ignored_thread: Option<&'static str>,
    /// `None` if the server is hidden.
    server: Option<Usage>,
    client: Usage,
}

/// The costs of a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// Zero if the server is hidden.
    pub server: Cost,
    /// The cost of this process.
    pub client: Cost,
}

impl Meter {
    /// Takes the first readings. `server_pid` is 0 if the server is hidden.
    pub fn start(server_pid: u32, ignored_thread: Option<&'static str>) -> anyhow::Result<Self> {
        let server =
            if server_pid == 0 { None } else { Some(Usage::without_thread(server_pid, ignored_thread)?) };
        Ok(Self { server_pid, ignored_thread, server, client: Usage::of_this_process()? })
    }

    /// Returns the costs since the start.
    pub fn finish(&self) -> anyhow::Result<Costs> {
        let since =
            |before| anyhow::Ok(Usage::without_thread(self.server_pid, self.ignored_thread)?.since(before));
        let server = self.server.as_ref().map_or(Ok(Cost::default()), since)?;
        Ok(Costs { server, client: Usage::of_this_process()?.since(&self.client) })
    }
}
