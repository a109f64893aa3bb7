//! Runtimes that send text which is not UTF-8.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

use super::fixture::{Fixture, OFTEN, pod};

/// The fake runtime can send only valid text. A proxy replaces this text with [`INVALID`].
const MARKER: &str = "<cut>";
const INVALID: &[u8; 5] = b"cut\xe8\xaa";

/// Forwards one connection to `runtime`. Its threads end with that connection.
fn start_proxy(listener: UnixListener, runtime: PathBuf) {
    std::thread::spawn(move || {
        let (mut client, mut runtime) = (listener.accept().unwrap().0, UnixStream::connect(runtime).unwrap());
        let (mut requests, mut to_runtime) = (client.try_clone().unwrap(), runtime.try_clone().unwrap());
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut requests, &mut to_runtime);
            let _ = to_runtime.shutdown(Shutdown::Both);
        });
        // Larger than all responses that can be under way, so that no read ends within the marker.
        let mut buffer = vec![0; 1 << 20];
        while let Ok(length @ 1..) = runtime.read(&mut buffer) {
            while let Some(start) = memchr::memmem::find(&buffer[..length], MARKER.as_bytes()) {
                buffer[start..start + INVALID.len()].copy_from_slice(INVALID);
            }
            if client.write_all(&buffer[..length]).is_err() {
                return;
            }
        }
    });
}

#[test]
fn invalid_text_of_the_runtime_spoils_neither_lists_nor_statuses() {
    let fixture = Fixture::new(|state| {
        state.add_sandbox("p", "s").annotations.insert("note".to_owned(), MARKER.to_owned());
        state.add_container("a0").message = MARKER.to_owned();
        state.end_container("a0", 1, "Error");
        state.add_pod("q", "b0");
    });
    let proxy = fixture.socket("proxy.sock");
    start_proxy(UnixListener::bind(&proxy).unwrap(), fixture.socket("cri.sock"));
    let fixture = fixture.start_with(|config| (config.list_interval, config.sockets) = (OFTEN, vec![proxy]));
    fixture.set_pods(&[pod("p"), pod("q")]);
    fixture.wait_for("q", "Running a:running(b0) r0 ready");
    fixture.wait_for("p", "Running a:1/Error(a0) r0");
    let entry = fixture.served_pod("p").unwrap().status.unwrap().container_statuses.remove(0);
    assert_eq!(entry.state.unwrap().terminated.unwrap().message(), "cut\u{fffd}\u{fffd}");
}
