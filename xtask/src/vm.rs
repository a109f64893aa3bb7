//! `cargo xtask vm`: runs tests in virtual machines, with kernels and cgroup hierarchies that this machine
//! does not have.

mod chart;
mod crun;
mod kernel;
mod machine;
mod node;
pub(crate) mod ordinary;
mod package;
mod programs;
mod supported_node;
mod system;
mod unpacked;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde_json::Value;

pub(crate) use self::kernel::Kernel;
use crate::package::{Platform, ReleaseFiles, deb, strip};
use crate::setup::{self, Purpose};
use crate::shell::{cargo, lower_priority, read_output, say};
use crate::test;

/// The arguments of `cargo xtask vm`.
#[derive(Args)]
pub(crate) struct VmArguments {
    /// Run the tests of the eBPF programs on these kernels [default: all].
    #[arg(long = "kernel", value_enum)]
    kernels: Vec<Kernel>,
    /// Run the server on three Kubernetes nodes with cgroup v2 instead: with runc, with systemd and crun, and
    /// from the chart with systemd and AppArmor.
    #[arg(long, conflicts_with = "kernels")]
    node: bool,
    /// Install the Debian package in a Debian system instead.
    #[arg(long, conflicts_with_all = ["kernels", "node"])]
    package: bool,
    /// Run the server on the largest supported node instead. This needs 6 GB of memory.
    #[arg(long, conflicts_with_all = ["kernels", "node", "package", "arch"])]
    supported_node: bool,
    /// Run the blocking tier with cgroup v2 alone and swap instead, or the tests that a filterset of nextest
    /// selects. This needs root and 8 GB of memory.
    #[arg(long, value_name = "FILTERSET", exclusive = true)]
    #[expect(clippy::option_option, reason = "this is how clap declares an optional value")]
    ordinary: Option<Option<String>>,
    /// Build for this architecture, and run the tests of the eBPF programs and the packaged program there
    /// [default kernel: 6.1].
    #[arg(long, value_parser = ["arm64"], conflicts_with_all = ["node", "package"])]
    arch: Option<String>,
}

/// A test that runs in a virtual machine.
#[derive(Clone, Copy)]
pub(crate) enum MachineTest {
    /// Runs the tests of the eBPF programs with this kernel.
    Programs(Kernel),
    /// Runs them with the oldest kernel that can be downloaded.
    ProgramsOnOldest,
    /// Runs the server on a Kubernetes node with cgroup v2.
    Node,
    /// Runs the server on such a node with systemd and crun.
    CrunNode,
    /// Installs the chart on such a node with systemd and AppArmor, and reboots it.
    ChartNode,
    /// Runs the server beside 1,000 pods and 100,000 processes with this kernel.
    SupportedNode(Kernel),
    /// Runs the unit tests of the transport with this kernel.
    Transport(Kernel),
    /// Installs the Debian package in a Debian system.
    Package,
    /// Runs the program of the Debian package with this kernel.
    Unpacked(Kernel),
}

/// Runs `cargo xtask vm`.
pub(crate) fn execute(arguments: &VmArguments) -> Result<ExitCode> {
    if let Some(filterset) = &arguments.ordinary {
        return test::run_on_ordinary_machine(filterset.as_deref()).map(|()| ExitCode::SUCCESS);
    }
    let tests = match (arguments.node, arguments.package, &arguments.kernels[..]) {
        _ if arguments.supported_node => MachineTest::supported_nodes().to_vec(),
        (true, ..) => vec![MachineTest::Node, MachineTest::CrunNode, MachineTest::ChartNode],
        (_, true, _) => vec![MachineTest::Package],
        (_, _, kernels) if arguments.arch.is_some() => {
            let kernels = if kernels.is_empty() { &[system::KERNEL] } else { kernels };
            kernels
                .iter()
                .flat_map(|kernel| [MachineTest::Programs(*kernel), MachineTest::Unpacked(*kernel)])
                .collect()
        }
        (_, _, []) => Kernel::ALL.map(MachineTest::Programs).to_vec(),
        (_, _, kernels) => kernels.iter().copied().map(MachineTest::Programs).collect(),
    };
    let platform = match &arguments.arch {
        Some(name) => setup::ensure(Purpose::Arm64Vm).and_then(|()| Platform::prepare(name))?,
        None => Platform::Native,
    };
    Ok(if Machines::prepare(platform, &tests)?.run() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the program of a package for arm64. Without one, does what `cargo xtask vm --arch arm64` does.
pub(crate) fn run_on_arm64(package: Option<PathBuf>) -> Result<()> {
    setup::ensure(Purpose::Vm)?;
    setup::ensure(Purpose::Arm64Vm)?;
    let platform = Platform::prepare("arm64")?;
    let kernel = system::KERNEL;
    let has_passed = match package {
        Some(file) => {
            report(&machine::run(&platform, kernel, &unpacked::files(&platform, &file)?)?, "run the package")
        }
        None => Machines::prepare(platform, &[MachineTest::Programs(kernel), MachineTest::Unpacked(kernel)])?
            .run(),
    };
    ensure!(has_passed, "a virtual machine failed; its output is above");
    Ok(())
}

/// Runs tests for this machine's architecture. They install the files of `release`, or else the build of the
/// tests.
pub(crate) fn run(tests: &[MachineTest], release: Option<ReleaseFiles>) -> Result<()> {
    let mut machines = Machines::prepare(Platform::Native, tests)?;
    machines.binaries.release = release;
    ensure!(machines.run(), "a virtual machine failed; its output is above");
    Ok(())
}

/// Tests in virtual machines, with the programs that they need.
pub(crate) struct Machines<'a> {
    tests: &'a [MachineTest],
    binaries: Binaries,
}

impl<'a> Machines<'a> {
    /// Installs and builds what the tests need.
    pub(crate) fn prepare(platform: Platform, tests: &'a [MachineTest]) -> Result<Self> {
        setup::ensure(Purpose::Vm)?;
        if tests.iter().any(MachineTest::is_node) {
            setup::ensure(Purpose::Node)?;
        }
        if tests.iter().any(MachineTest::has_debian_system) {
            setup::ensure(Purpose::DebianVm)?;
        }
        Ok(Self { tests, binaries: Binaries::build(platform)? })
    }

    /// Runs the tests, each in its own machine. Returns whether all passed.
    pub(crate) fn run(&self) -> bool {
        // The tests of the programs have time limits of seconds, so no other machine runs beside them.
        let programs = thread::scope(|scope| {
            scope.spawn(|| self.create_systems());
            self.run_each(|test| {
                matches!(
                    test,
                    MachineTest::Programs(_)
                        | MachineTest::ProgramsOnOldest
                        | MachineTest::Transport(_)
                        | MachineTest::SupportedNode(_)
                )
            })
        });
        // The others have minutes. The installation of the package uses only one core.
        thread::scope(|scope| {
            let package = scope.spawn(|| {
                self.run_each(|test| matches!(test, MachineTest::Package | MachineTest::Unpacked(_)))
            });
            let nodes = self.run_each(MachineTest::is_node);
            package.join().expect("the thread does not panic") && nodes && programs
        })
    }

    /// Creates the Debian systems of the tests if they are missing. Lowers the priority of the calling
    /// thread.
    fn create_systems(&self) {
        // A test repeats what fails here, and reports the error.
        let _ = lower_priority();
        for test in self.tests {
            let _ = match test {
                MachineTest::CrunNode => system::debian(crun::PACKAGES),
                MachineTest::Package => system::debian(&[]),
                _ => continue,
            };
        }
    }

    /// Runs the selected tests, one after the other. Returns whether all passed.
    fn run_each(&self, is_selected: fn(&MachineTest) -> bool) -> bool {
        let mut all_passed = true;
        for test in self.tests.iter().filter(|test| is_selected(test)) {
            // Run the others even if one fails.
            match test.run(&self.binaries) {
                Ok(true) => {}
                Ok(false) => all_passed = false,
                Err(error) => {
                    say(format_args!("cannot run a virtual machine: {error:#}"));
                    all_passed = false;
                }
            }
        }
        all_passed
    }
}

impl MachineTest {
    pub(crate) fn supported_nodes() -> [Self; 2] {
        supported_node::KERNELS.map(Self::SupportedNode)
    }

    fn is_node(&self) -> bool {
        matches!(self, Self::Node | Self::CrunNode | Self::ChartNode)
    }

    fn has_debian_system(&self) -> bool {
        matches!(self, Self::CrunNode | Self::ChartNode | Self::Package)
    }

    /// Runs the test and prints the result. Returns whether the test passed.
    fn run(self, binaries: &Binaries) -> Result<bool> {
        let boot = |kernel, files: Vec<u8>| machine::run(&binaries.platform, kernel, &files);
        let (run, purpose) = match self {
            Self::Programs(kernel) => (boot(kernel, programs::files(binaries)?)?, "run the eBPF programs"),
            Self::ProgramsOnOldest => {
                return Self::Programs(Kernel::oldest_available(binaries.platform.name())).run(binaries);
            }
            Self::Transport(kernel) => {
                (boot(kernel, programs::transport_files(binaries)?)?, "run the transport")
            }
            Self::Node => {
                (boot(node::KERNEL, node::files(binaries)?)?, "serve a Kubernetes node with cgroup v2")
            }
            Self::CrunNode => {
                (boot(system::KERNEL, crun::files(binaries)?)?, "serve a node with systemd and crun")
            }
            Self::ChartNode => (chart::run(binaries)?, "install and upgrade the chart, and reboot"),
            Self::SupportedNode(kernel) => {
                (supported_node::run(binaries, kernel)?, "serve the supported node")
            }
            Self::Unpacked(kernel) => {
                let directory = tempfile::tempdir()?;
                let files = unpacked::files(&binaries.platform, &binaries.package(directory.path())?)?;
                (boot(kernel, files)?, "run the packaged program")
            }
            Self::Package => (
                boot(system::KERNEL, package::files(binaries)?)?,
                "install, use, upgrade and remove the Debian package",
            ),
        };
        Ok(report(&run, purpose))
    }
}

/// Prints the result, and after a failure the output of the machine. Returns whether the run has passed.
fn report(run: &machine::MachineRun, purpose: &str) -> bool {
    if !run.has_passed {
        println!("{}", run.output);
    }
    let result = if run.has_passed { "passed" } else { "FAILED" };
    let seconds = run.elapsed.as_secs_f64();
    let summary = run.output.lines().find(|line| line.contains("test result:")).unwrap_or(purpose);
    say(format_args!("Linux {}: {result} in {seconds:.1} s: {}", run.release(), summary.trim()));
    run.has_passed
}

/// Paths of the programs that run in the machines.
pub(crate) struct Binaries {
    platform: Platform,
    /// The tests in `pods-api/tests/system`.
    tests: PathBuf,
    /// The unit tests of `pods-api-net`, which has the transport.
    unit_tests: PathBuf,
    server: PathBuf,
    release: Option<ReleaseFiles>,
}

impl Binaries {
    /// The Debian package of the release, or else a new one in `directory`.
    fn package(&self, directory: &Path) -> Result<PathBuf> {
        match &self.release {
            Some(files) => files.find(&format!("{}.deb", self.platform.name())),
            None => {
                deb::create(&self.platform, &strip(&self.platform, &self.server, None)?, directory, "none")
            }
        }
    }

    pub(crate) fn build(platform: Platform) -> Result<Self> {
        let mut build = cargo();
        // The same build as in `cargo xtask test`, so that cargo does not build twice. It includes the
        // server.
        build.args([
            "test",
            "--workspace",
            "--lib",
            "--test",
            "system",
            "--no-run",
            "--message-format",
            "json",
        ]);
        let directory = platform.select_target(&mut build);
        if !matches!(platform, Platform::Native) {
            // Only the machines use this build, and they get no symbols.
            build.arg("--config=profile.dev.debug=false");
        }
        say("building the tests");
        let messages = read_output(&mut build)?;
        let messages: Vec<Value> =
            messages.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let program = |name: &str| {
            let mut of_target = messages.iter().filter(|message| message["target"]["name"] == name);
            let path = of_target.find_map(|message| message["executable"].as_str());
            path.map(PathBuf::from).with_context(|| format!("cargo printed no path of the tests {name}"))
        };
        let server = directory.join("debug/pods-api");
        Ok(Self {
            platform,
            tests: program("system")?,
            unit_tests: program("pods_api_net")?,
            server,
            release: None,
        })
    }
}
