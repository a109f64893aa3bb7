//! Compares `pods-api annotate` with an `awk` that appends a field from a table.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use pods_bench::measure::{Memory, Usage};
use pods_bench::units::Unit;

use super::ROUNDS;
use super::sandbox::{PodProcess, SandboxCgroup};
use crate::launch::RunningServer;
use crate::report::Figures;
use crate::setup::ExperimentSetup;

const LINES: usize = 1_000_000;
const AWK: &str = r#"NR == FNR { pod[$1] = $2; next } $1 in pod { print $0 "\t" pod[$1]; next } { print }"#;

/// Half of the lines have the PID of a container, and half its cgroup ID.
pub(super) fn compare(
    ratios: &mut Figures,
    server: &RunningServer,
    containers: &[(PodProcess, SandboxCgroup)],
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    let mut keys = Vec::new();
    for (process, cgroup) in containers {
        keys.extend([
            format!("pid={}", process.0.id()),
            format!("cgroup={}", fs::metadata(cgroup.path())?.ino()),
        ]);
    }
    let table = tempfile::NamedTempFile::new()?;
    for key in &keys {
        writeln!(&table, "{key} namespace-1/some-pod-7d9c5b-x2k4q")?;
    }
    let lines = keys
        .iter()
        .cycle()
        .take(LINES)
        .map(|key| format!("{key} comm=nginx openat /etc/nginx/nginx.conf fd=7\n"));
    let input: String = lines.collect();
    for _ in 0..ROUNDS {
        let (ours, growth) = filter(
            Command::new(setup.pods_api()?).arg("annotate").arg("--socket").arg(&server.target.socket),
            &input,
        )?;
        let (awk, _) = filter(Command::new("awk").arg(AWK).arg(table.path()).arg("-"), &input)?;
        ratios.add("annotate, over awk", "ratio", Unit::Factor, ours / awk);
        ratios.add("annotate, over awk", "annotate", Unit::Micros, ours);
        ratios.add("annotate, over awk", "awk", Unit::Micros, awk);
        ratios.add("memory of annotate, over that after a tenth of the lines", "ratio", Unit::Factor, growth);
    }
    Ok(())
}

/// Returns the CPU time of a filter in microseconds, and by which factor its heap grows after a tenth of the
/// lines.
fn filter(command: &mut Command, input: &str) -> anyhow::Result<(f64, f64)> {
    let mut child = PodProcess(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    let (mut writer, reader) = child.0.stdin.take().zip(child.0.stdout.take()).context("they are pipes")?;
    std::thread::scope(|scope| {
        // The filter keeps running while it is measured, and the empty lines push the others through its
        // buffers.
        let writing = scope.spawn(move || {
            writer
                .write_all(input.as_bytes())
                .and_then(|()| writer.write_all(&[b'\n'; 1 << 14]))
                .map(|()| writer)
        });
        let mut lines = BufReader::new(reader).split(b'\n');
        let mut early = 0;
        for number in 0..LINES {
            let line = lines.next().context("the filter has ended")??;
            ensure!(line.contains(&b'\t'), "line {number} has no pod");
            if number == LINES / 10 {
                early = Memory::of(child.0.id())?.heap;
            }
        }
        let cost = Usage::of(child.0.id())?.cpu_time().as_secs_f64() * 1e6;
        let growth = Memory::of(child.0.id())?.heap as f64 / early as f64;
        drop(writing.join());
        Ok((cost, growth))
    })
}
