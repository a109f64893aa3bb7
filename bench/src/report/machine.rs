//! The machine of a run, and what else used it during an experiment.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pods_api_testnode::programs::VERSION;
use pods_bench::units::bytes;
use procfs::{CpuInfo, Current as _, CurrentSI as _, KernelStats, LoadAverage, Meminfo};
use serde::{Deserialize, Serialize};

/// The hardware and the kernel.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) cpu: String,
    pub(crate) cpus: usize,
    /// Whether the CPU reports a hypervisor.
    pub(crate) is_virtual: bool,
    pub(crate) kernel: String,
    pub(crate) memory_bytes: u64,
    /// The versions and settings on which figures depend.
    #[serde(default)]
    pub(crate) settings: String,
}

/// When an experiment ran, and what affects its figures.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Conditions {
    /// The start in UTC, as in RFC 3339.
    pub(crate) started: String,
    /// When the measured program was written. This distinguishes builds, also those of the same commit.
    pub(crate) built: Option<SystemTime>,
    /// The commit of the measured program.
    pub(crate) commit: Option<String>,
    /// The version of the bench. `cargo xtask bench` builds the measured program from the same sources.
    #[serde(default)]
    pub(crate) version: Option<String>,
    /// Whether the bench was built with optimisation.
    pub(crate) is_optimised: bool,
    /// The load average of the last minute before the start.
    pub(crate) load: f32,
    /// The share of CPU time that the hypervisor gave to other machines.
    pub(crate) steal: f64,
}

impl Machine {
    /// Describes this machine.
    pub(crate) fn this() -> anyhow::Result<Self> {
        let cpu = CpuInfo::current()?;
        let wmem_max = std::fs::read_to_string("/proc/sys/net/core/wmem_max").unwrap_or_else(|_| "?".into());
        Ok(Self {
            cpu: cpu.model_name(0).unwrap_or(std::env::consts::ARCH).to_owned(),
            cpus: std::thread::available_parallelism()?.get(),
            is_virtual: cpu.flags(0).is_some_and(|flags| flags.contains(&"hypervisor")),
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            memory_bytes: Meminfo::current()?.mem_total,
            settings: format!("Kubernetes {VERSION} and a `net.core.wmem_max` of {}", wmem_max.trim()),
        })
    }

    /// The directory for the results of a day, DATE-CPU-KERNEL.
    pub(crate) fn directory_name(&self, date: &str) -> PathBuf {
        let plain = |text: &str| {
            let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '.');
            words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_")
        };
        PathBuf::from(format!("{date}-{}-{}", plain(&self.cpu), plain(&self.kernel)))
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpu, cpus, kernel, .. } = self;
        let kind = if self.is_virtual { "virtual CPUs" } else { "CPUs" };
        write!(formatter, "{cpu}, {cpus} {kind}, {} memory, Linux {kernel}", bytes(self.memory_bytes as f64))
    }
}

impl Conditions {
    /// The reasons to doubt the figures.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.is_optimised {
            notes.push("the bench and its comparison servers were built without optimisation".to_owned());
        }
        if self.load > 0.5 {
            notes.push(format!(
                "another experiment or program ran in the minute before the start (load {})",
                self.load
            ));
        }
        if self.steal > 0.02 {
            notes.push(format!("the hypervisor took {:.0}% of the CPU time", self.steal * 1e2));
        }
        notes
    }
}

/// Measures the [`Conditions`] of an experiment.
pub(crate) struct ConditionsClock {
    started: jiff::Timestamp,
    built: Option<SystemTime>,
    commit: Option<String>,
    load: f32,
    stolen: f64,
}

impl ConditionsClock {
    pub(crate) fn start(program: Option<&Path>, commit: Option<String>) -> anyhow::Result<Self> {
        let built = program.map(|program| program.metadata()?.modified()).transpose()?;
        let load = LoadAverage::current()?.one;
        Ok(Self { started: jiff::Timestamp::now(), built, commit, load, stolen: stolen_seconds()? })
    }

    /// The date of the start.
    pub(crate) fn date(&self) -> String {
        self.started.strftime("%Y-%m-%d").to_string()
    }

    pub(crate) fn finish(&self) -> anyhow::Result<Conditions> {
        let seconds = jiff::Timestamp::now().duration_since(self.started).as_secs_f64();
        Ok(Conditions {
            started: self.started.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            built: self.built,
            commit: self.commit.clone(),
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            is_optimised: !cfg!(debug_assertions),
            load: self.load,
            steal: (stolen_seconds()? - self.stolen) / seconds,
        })
    }
}

/// Returns how long the hypervisor has run other machines, as a mean of all CPUs.
fn stolen_seconds() -> anyhow::Result<f64> {
    let statistics = KernelStats::current()?;
    let stolen = statistics.total.steal_duration().unwrap_or_default();
    Ok(stolen.as_secs_f64() / statistics.cpu_time.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_date_cpu_and_kernel() {
        let machine =
            Machine { cpu: "AMD EPYC(TM) 7/3".into(), kernel: "6.18.1-x y".into(), ..Machine::default() };
        let name = machine.directory_name("2026-01-02");
        assert_eq!(name, PathBuf::from("2026-01-02-AMD_EPYC_TM_7_3-6.18.1_x_y"));
    }

    #[test]
    fn other_load_is_noted() {
        let quiet = Conditions { is_optimised: true, ..Conditions::default() };
        assert!(quiet.notes().is_empty());
        assert_eq!(Conditions { steal: 0.1, load: 3.0, ..quiet }.notes().len(), 2);
    }

    #[test]
    fn this_machine_is_described() {
        let machine = Machine::this().unwrap();
        assert!(machine.memory_bytes > 0 && machine.cpus > 0, "{machine}");
    }
}
