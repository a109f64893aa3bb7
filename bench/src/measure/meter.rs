//! Measures the costs of server and client at the same time.

use super::{Cost, Usage};

/// A running measurement.
pub(crate) struct Meter {
    server_pid: u32,
    /// The name of a thread of the server whose cost does not count.
    ignored_thread: Option<&'static str>,
    server: Usage,
    client: Usage,
}

/// The costs of a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Costs {
    pub(crate) server: Cost,
    pub(crate) client: Cost,
}

impl Meter {
    pub(crate) fn start(server_pid: u32, ignored_thread: Option<&'static str>) -> anyhow::Result<Self> {
        let server = Usage::without_thread(server_pid, ignored_thread)?;
        Ok(Self { server_pid, ignored_thread, server, client: Usage::of_this_process()? })
    }

    pub(crate) fn finish(&self) -> anyhow::Result<Costs> {
        let server = Usage::without_thread(self.server_pid, self.ignored_thread)?.since(&self.server);
        Ok(Costs { server, client: Usage::of_this_process()?.since(&self.client) })
    }
}
