//! `annotate`: copies its input, and adds the pod and the container to each line that has a key.
//!
//! [`columns`] follows the headings of tables, [`keys`] finds the keys in a line, and [`names`] finds their
//! pods. The input is bytes, and need not be UTF-8.

mod columns;
mod keys;
mod misses;
mod names;
#[cfg(test)]
mod tests;

use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
use std::num::NonZeroUsize;

use clap::Args;

use self::columns::Columns;
use self::keys::LineKeys;
use self::names::PodNames;
use super::ServerAddress;
use super::error::ClientError;
use super::lookup_key::KeyParameters;
use super::output::print_note;

/// Keys are searched in this much of a line. The rest of a longer line is copied without being held in
/// memory.
const SEARCHED_BYTES: usize = 64 << 10;

/// An input can be endless, so [`NO_KEYS`] is printed after this many lines without a pod, if not at its end.
const MAX_BARE_LINES: usize = 100;
const NO_KEYS: &str = "found no PID or cgroup ID in the input, so a line without a pod can still belong to one; for a table, \
                       keep its heading and filter afterwards, or give --pid-column";

const EXAMPLES: &str = "\
These keys are found in the first 64 KiB of a line:
  - A pod UID, a cgroup path, or at least 12 digits of a container ID, anywhere.
  - The path of a container's log. Only the UID or the container ID in its place
    counts, also if a name in the path looks like one.
  - A cgroup ID after cgroup=, under the heading CGROUP_ID, or in the column of
    --cgroup-id-column.
  - A PID after pid=, under a heading such as PID, TID or PID/Program, or in the
    column of --pid-column.
  - A pod IP anywhere, if the line has no PID, and names no pod by another key.
    A connection can name two pods.

A line can have several keys. In a table of processes, such as that of ps, only
the process counts, and not the paths or addresses in its arguments. In other
lines, a UID or the ID of a container or cgroup counts before a PID or an IP.
Those two are reused, so an old line that has only them can get a wrong pod. In
dmesg, the lines with a cgroup path get a pod, such as \"oom-kill:\". \"Killed
process 17018\" and segfaults get none.

In a line with an unknown UID, pid= and the IP are ignored, because the UID's
pod may be gone and another pod may have them now. But the ID of a request looks
like a UID. So it does not count after a name such as request_id or trace_id, or
in an access log, which has the request in quotes: \"GET /cart HTTP/1.1\". In an
access log, it counts again after the word \"pod\" or \"k8s\", or a name such as
\"uid\", because a log shipper can add the pod's UID.

The command finds a deleted pod as long as the server keeps it. In a flood of
unknown IDs, it looks up only some, and says so. While the server restarts,
lines are still copied, but can lack their pod. Access rules apply.

Examples:
  ps -eo pid,pcpu,comm | pods-api annotate
  ss -tp | pods-api annotate
  dmesg | pods-api annotate
  pgrep -l httpd | pods-api annotate --pid-column 1";

/// The arguments of `annotate`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Annotate {
    /// The column that has PIDs, if no heading names it. Spaces separate columns, and the first one is 1
    #[arg(long, value_name = "N")]
    pid_column: Option<NonZeroUsize>,
    /// The column that has cgroup IDs, if no heading names it
    #[arg(long, value_name = "N")]
    cgroup_id_column: Option<NonZeroUsize>,
    #[command(flatten)]
    parameters: KeyParameters,
    #[command(flatten)]
    target: ServerAddress,
}

impl Annotate {
    /// Runs the command until its input ends.
    pub(super) async fn run(&self) -> Result<(), ClientError> {
        let names = PodNames::start(&self.target, self.parameters).await?;
        let columns = Columns::new(self.pid_column, self.cgroup_id_column);
        annotate(io::stdin().lock(), io::stdout().lock(), columns, names).await
    }
}

/// Flushes the output whenever it has to wait, for the input or for the server.
async fn annotate(
    input: impl Read,
    output: impl Write,
    mut columns: Columns,
    mut names: PodNames,
) -> Result<(), ClientError> {
    let mut input = BufReader::with_capacity(SEARCHED_BYTES, input);
    let mut output = BufWriter::with_capacity(SEARCHED_BYTES, output);
    let mut line = Vec::new();
    let mut keys = LineKeys::default();
    let mut added = String::new();
    // `None` once the note is needless or printed.
    let mut bare_lines = Some(0);
    while read_part(&mut input, &mut line, &mut output)? {
        added.clear();
        if columns.read(&line) {
            added.push_str("\tPOD");
        } else {
            keys.find(&line, &columns);
            let mut naming = std::pin::pin!(names.append(&keys, &mut added));
            tokio::select! {
                biased;
                () = &mut naming => {}
                () = std::future::ready(()) => {
                    output.flush()?;
                    naming.await;
                }
            }
        }
        let is_bare = added.is_empty() && !line.trim_ascii().is_empty();
        bare_lines =
            bare_lines.filter(|_| !keys.identifies_process()).map(|count| count + usize::from(is_bare));
        if bare_lines.take_if(|count| *count == MAX_BARE_LINES).is_some() {
            print_note(NO_KEYS)?;
        }
        while line.len() == SEARCHED_BYTES && !line.ends_with(b"\n") {
            // The last byte stays, because it can be the first half of a CRLF.
            output.write_all(&line[..SEARCHED_BYTES - 1])?;
            line.drain(..SEARCHED_BYTES - 1);
            read_part(&mut input, &mut line, &mut output)?;
        }
        let text =
            line.strip_suffix(b"\n").map_or(&line[..], |text| text.strip_suffix(b"\r").unwrap_or(text));
        let line_end = &line[text.len()..];
        output.write_all(text)?;
        output.write_all(added.as_bytes())?;
        output.write_all(line_end)?;
        line.clear();
    }
    output.flush()?;
    if bare_lines > Some(0) { print_note(NO_KEYS) } else { Ok(()) }
}

/// Appends to `line` until the line ends or has [`SEARCHED_BYTES`]. Returns `false` at the end of the input.
fn read_part(
    input: &mut BufReader<impl Read>,
    line: &mut Vec<u8>,
    output: &mut impl Write,
) -> Result<bool, ClientError> {
    if memchr::memchr(b'\n', input.buffer()).is_none() {
        output.flush()?;
    }
    let room = (SEARCHED_BYTES - line.len()) as u64;
    Ok(input.take(room).read_until(b'\n', line).map_err(ClientError::Input)? > 0)
}
