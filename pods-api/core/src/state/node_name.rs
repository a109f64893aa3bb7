//! The name of this node, for a start at which neither the credentials nor the API server have it.
//!
//! The file has two lines: the host name and the node's name. It counts only for that host name, because the
//! state directory can be part of a disk image from which other machines are created.

use std::io::{self, Write as _};
use std::path::Path;

use pods_api_wire::names::is_dns_subdomain;

use super::directory::{load_file, replace_file};
use crate::pod::NodeName;

const FILE: &str = "node-name";

/// Returns the name that was saved on this host. `None` if there is none, or the file is damaged.
pub fn load_node_name(directory: &Path, host: &str) -> Option<NodeName> {
    let (saved_host, name) = load_file(directory, FILE, |bytes| parse(&bytes).ok_or("it is damaged"))?;
    (saved_host == host).then_some(name)
}

fn parse(bytes: &[u8]) -> Option<(String, NodeName)> {
    let (host, name) = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once('\n')?;
    is_dns_subdomain(name).then(|| (host.to_owned(), name.into()))
}

/// Saves the name. Writes nothing if the next start would use this name anyway.
pub fn save_node_name(directory: &Path, host: &str, name: &NodeName) -> io::Result<()> {
    let saved = load_node_name(directory, host);
    let at_next_start = saved.as_ref().map_or(host, NodeName::as_str);
    if at_next_start == name.as_str() {
        return Ok(());
    }
    replace_file(directory, FILE, |file| write!(file, "{host}\n{name}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_a_release_has_saved_is_read() {
        let state = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/release/2a2dcc82/state");
        let saved = std::fs::read(state.join(FILE)).unwrap();
        assert_eq!(parse(&saved), Some(("host-1".to_owned(), "node-1".into())));
    }

    #[test]
    fn name_counts_only_on_the_host_that_saved_it() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, name) = (directory.path(), NodeName::from("i-0abc"));
        save_node_name(directory, "host-1", &name).unwrap();
        assert_eq!(load_node_name(directory, "host-1"), Some(name));
        for other in ["host", "host-10", "host-2"] {
            assert_eq!(load_node_name(directory, other), None);
        }
        save_node_name(directory, "host-1", &"host-1".into()).unwrap();
        assert_eq!(load_node_name(directory, "host-1"), Some("host-1".into()));
    }
}
