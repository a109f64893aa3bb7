//! The name server of the soak's node. It answers every question for an IPv4 address with that of the load
//! balancer.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use pods_api_testnode::TestNode;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::sleep;

/// In the network of the node.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 53, 1);
const CONFIGURATION: &str = "/etc/kubernetes/soak-resolv.conf";

/// See RFC 1035, section 4.1.
const HEADER_BYTES: usize = 12;
const TYPE_A_AND_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
const FLAGS_OF_ANSWER: [u8; 2] = [0x81, 0x80];
const NAME_OF_QUESTION: [u8; 2] = [0xc0, HEADER_BYTES as u8];

/// What the name server answers, and how late.
#[derive(Clone, Copy)]
pub(super) struct Record {
    pub(super) address: Ipv4Addr,
    pub(super) delay: Duration,
}

/// Starts the name server. Its tasks end with the runtime.
pub(super) async fn start(record: watch::Receiver<Record>) -> io::Result<()> {
    let socket = Arc::new(UdpSocket::bind((ADDRESS, 53)).await?);
    tokio::spawn(async move {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query).await {
            let Record { address, delay } = *record.borrow();
            let Some(answer) = answer(&query[..length], address) else { continue };
            let socket = socket.clone();
            tokio::spawn(async move {
                sleep(delay).await;
                socket.send_to(&answer, client).await
            });
        }
    });
    Ok(())
}

/// Makes the programs of the node ask this name server. The mount exists only in the node's namespace.
pub(super) fn use_on_node(node: &TestNode) -> anyhow::Result<()> {
    fs::write(node.path(CONFIGURATION), format!("nameserver {ADDRESS}\n"))?;
    let mounted = node.command("mount")?.args(["--bind", CONFIGURATION, "/etc/resolv.conf"]).status()?;
    ensure!(mounted.success(), "cannot replace /etc/resolv.conf on the node");
    Ok(())
}

/// Returns `None` for a query that is cut off.
fn answer(query: &[u8], address: Ipv4Addr) -> Option<Vec<u8>> {
    let (header, rest) = query.split_at_checked(HEADER_BYTES)?;
    let name_bytes = rest.iter().position(|byte| *byte == 0)? + 1;
    let question = rest.get(..name_bytes + TYPE_A_AND_CLASS_IN.len())?;
    let has_record = question.ends_with(&TYPE_A_AND_CLASS_IN);

    let id = &header[..2];
    let counts = [0, 1, 0, u8::from(has_record), 0, 0, 0, 0];
    let mut answer = [id, &FLAGS_OF_ANSWER, &counts, question].concat();
    if has_record {
        let ttl_seconds = 60_u32;
        let data_bytes = 4_u16;
        answer.extend(NAME_OF_QUESTION);
        answer.extend(TYPE_A_AND_CLASS_IN);
        answer.extend(ttl_seconds.to_be_bytes());
        answer.extend(data_bytes.to_be_bytes());
        answer.extend(address.octets());
    }
    Some(answer)
}
