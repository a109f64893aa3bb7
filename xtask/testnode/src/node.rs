//! Starts the node, and gives access to it.

use std::ffi::OsStr;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;

use rustix::process::Pid;

use crate::error::succeed;
use crate::janitor::Janitor;
use crate::slot::Slot;
use crate::{
    Component, Image, NodeError, NodeLock, cgroups, configuration, credentials, crio, image, namespaces,
    programs, requirements,
};

/// The name of the node.
pub const NODE_NAME: &str = "node-1";
/// An image with busybox and links for all its programs. Without a command, the container runs until it is
/// stopped.
pub const TEST_IMAGE: &str = "localhost/test:1";
pub(crate) const SANDBOX_IMAGE: &str = "localhost/pause:1";

/// A version of Kubernetes that the node can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// [`programs::VERSION`], with containerd 2.x.
    Newest,
    /// [`programs::OLDEST_VERSION`], whose kubelet has no Pods API, with the machine's containerd. It is
    /// installed ready built.
    Oldest,
}

/// A container runtime that the node can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// containerd, in the version that [`Version`] names.
    Containerd,
    /// CRI-O, in [`crio::VERSION`].
    Crio,
}

impl Runtime {
    pub(crate) fn endpoint(self) -> &'static str {
        match self {
            Self::Containerd => "unix:///run/containerd/containerd.sock",
            Self::Crio => "unix:///run/crio/crio.sock",
        }
    }

    fn component(self) -> Component {
        match self {
            Self::Containerd => Component::Containerd,
            Self::Crio => Component::Crio,
        }
    }
}

/// Choices for [`TestNode::start_with`].
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The version of the control plane, the kubelet and kubectl.
    pub version: Version,
    /// The container runtime.
    pub runtime: Runtime,
    /// Whether the kubelet serves its own Pods API if it has one, as it does by default.
    pub kubelet_pods_api: bool,
    /// Whether the kubelet evicts pods whose volumes are too large, as it does by default. It then measures
    /// them.
    pub local_storage_limits: bool,
    /// Whether the node imitates one of kind: it has its own PID and cgroup namespaces, and nothing at
    /// `/sys/fs/bpf`.
    pub is_in_container: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            version: Version::Newest,
            runtime: Runtime::Containerd,
            kubelet_pods_api: true,
            local_storage_limits: false,
            is_in_container: false,
        }
    }
}

/// A running node. Dropping it removes the node if this process started it.
#[derive(Debug)]
pub struct TestNode {
    pub(crate) slot: Slot,
    pub(crate) name: &'static str,
    runtime: Runtime,
    /// Replaces the address with which the node has started.
    pub(crate) new_address: Option<Ipv4Addr>,
    /// The flags that components get in addition to their usual ones.
    pub(crate) added_flags: Vec<(Component, String)>,
    /// The processes that this process has started. `Drop` waits for them, so that no zombie remains.
    pub(crate) children: Vec<(Component, Child)>,
    /// `None` if another process owns the node.
    owned: Option<Owned>,
}

#[derive(Debug)]
struct Owned {
    lock: NodeLock,
    janitor: Janitor,
    keeper: Child,
}

impl TestNode {
    /// Starts a node and waits until it can run pods. If the machine runs eight such nodes, waits for the end
    /// of one.
    ///
    /// # Errors
    ///
    /// This machine cannot run a node, or a component fails. Everything that was started is removed.
    pub fn start() -> Result<Self, NodeError> {
        Self::start_with(Options::default())
    }

    /// Like [`TestNode::start`], with options.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start`].
    pub fn start_with(options: Options) -> Result<Self, NodeError> {
        Self::start_in(&Slot::numbered(), options)
    }

    /// Starts the main node of the machine, which other processes get from [`TestNode::running`]. Its pods
    /// are in the cgroup `/kubepods`. If a main node runs, waits for its end.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start`].
    pub fn start_main() -> Result<Self, NodeError> {
        Self::start_main_with(Options::default())
    }

    /// Like [`TestNode::start_main`], with options.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start`].
    pub fn start_main_with(options: Options) -> Result<Self, NodeError> {
        Self::start_in(&[Slot::Main], options)
    }

    fn start_in(slots: &[Slot], options: Options) -> Result<Self, NodeError> {
        requirements::check_machine()?;
        requirements::check_kubernetes(options)?;
        let mut node = Self::create(slots, options)?;
        configuration::write(node.slot, options)?;
        if options.runtime == Runtime::Crio {
            node.link_all(&crio::directory())?;
            crio::configure(&node)?;
        } else if let Some(containerd) = programs::containerd_of(options.version) {
            node.link_all(&containerd)?;
        }
        node.launch(Component::Etcd)?;
        node.launch(options.runtime.component())?;
        credentials::create(&node.slot.state())?;
        node.launch(Component::ApiServer)?;
        // The API server takes the longest, so the images are loaded meanwhile.
        node.load_images()?;
        node.wait_until_ready(Component::ApiServer)?;
        for component in [Component::ControllerManager, Component::Scheduler, Component::Kubelet] {
            node.launch(component)?;
        }
        node.wait_until_ready(Component::Kubelet)?;
        let condition = format!("node/{NODE_NAME}");
        let is_ready = ["kubectl", "wait", "--for=condition=Ready", &condition];
        node.wait_for(Component::Kubelet, "be ready for pods", &is_ready)?;
        // The API server rejects pods until this service account exists.
        let account = ["kubectl", "get", "serviceaccount", "default"];
        node.wait_for(Component::ControllerManager, "create the default service account", &account)?;
        Ok(node)
    }

    /// Starts a node that has containerd, but no Kubernetes. `programs` is a directory with another version
    /// of containerd than the installed one.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start`].
    pub fn start_containerd(programs: Option<&Path>) -> Result<Self, NodeError> {
        Self::start_containerd_with(programs, Options::default())
    }

    pub(crate) fn start_containerd_with(
        programs: Option<&Path>,
        options: Options,
    ) -> Result<Self, NodeError> {
        requirements::check_machine()?;
        let mut node = Self::create(&Slot::numbered(), options)?;
        configuration::write(node.slot, options)?;
        if let Some(programs) = programs {
            node.link_all(programs)?;
        }
        node.launch(Component::Containerd)?;
        node.load_images()?;
        Ok(node)
    }

    /// Waits until one of the slots is free, and creates the namespaces and directories of a node there.
    fn create(slots: &[Slot], options: Options) -> Result<Self, NodeError> {
        let lock = NodeLock::acquire_any(slots)?;
        let slot = lock.slot;
        let state = slot.state();
        // If the machine was restarted, the running pods do not belong to the old node whose directory is
        // removed below.
        if !cgroups::node(slot)?.exists() {
            cgroups::check_no_pods(slot)?;
        }
        if state.exists() {
            Janitor::start(&lock)?.finish()?;
        }
        cgroups::check_no_pods(slot)?;
        // From here on, the janitor removes everything if this fails.
        let janitor = Janitor::start(&lock)?;
        for directory in ["bin", "log"].map(|name| state.join(name)) {
            fs::create_dir_all(&directory).map_err(NodeError::at("creating", &directory))?;
        }
        programs::install(&state.join("bin"), options)?;
        if slot != Slot::Main {
            cgroups::create_root(slot)?;
        }
        let keeper = namespaces::create(slot, options.is_in_container)?;
        Ok(Self {
            slot,
            runtime: options.runtime,
            name: NODE_NAME,
            new_address: None,
            added_flags: Vec::new(),
            children: Vec::new(),
            owned: Some(Owned { lock, janitor, keeper }),
        })
    }

    fn load_images(&mut self) -> Result<(), NodeError> {
        self.wait_until_ready(self.runtime.component())?;
        self.load_image(image::busybox(SANDBOX_IMAGE, &["/bin/sleep", "infinity"])?)?;
        let command = ["/bin/sh", "-c", "trap exit TERM; sleep infinity & wait"];
        self.load_image(image::busybox(TEST_IMAGE, &command)?)
    }

    /// Returns the main node, which another process has started. Dropping this value does not remove the
    /// node.
    ///
    /// # Errors
    ///
    /// No node is running.
    pub fn running() -> Result<Self, NodeError> {
        namespaces::find(Slot::Main).ok_or(NodeError::NotRunning)?;
        Ok(Self {
            slot: Slot::Main,
            runtime: Runtime::Containerd,
            name: NODE_NAME,
            new_address: None,
            added_flags: Vec::new(),
            children: Vec::new(),
            owned: None,
        })
    }

    /// Returns a command that runs on the node, such as `kubectl`, `ctr` or `pods-api`. Add arguments as
    /// usual.
    ///
    /// # Errors
    ///
    /// The node does not run any more.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Result<Command, NodeError> {
        namespaces::enter(self.slot, program)
    }

    /// Runs `kubectl` with the administrator's rights and returns what it prints.
    ///
    /// # Errors
    ///
    /// The command fails. The error contains its message.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String, NodeError> {
        succeed(self.command("kubectl")?.args(arguments))
    }

    /// Returns the path at which this process can access a file of the node. This works for files in
    /// `/etc/kubernetes`, `/var/lib/kubelet`, `/run/containerd`, `/run/pods-api`, `/var/lib/pods-api` and
    /// similar directories. The node shares all other files with the machine.
    pub fn path(&self, path_on_node: impl AsRef<Path>) -> PathBuf {
        namespaces::outside(&self.slot.state(), path_on_node.as_ref())
    }

    /// The kubelet's `cgroupRoot`: the path of the cgroup that contains `kubepods`, in every hierarchy.
    pub fn cgroup_root(&self) -> PathBuf {
        self.slot.cgroup_root().into()
    }

    /// The processes of the node and of its pods.
    pub fn processes(&self) -> Vec<Pid> {
        cgroups::processes(self.slot)
    }

    /// Loads an image into the container runtime.
    ///
    /// # Errors
    ///
    /// See [`TestNode::import_image`].
    pub fn load_image(&self, image: Image) -> Result<(), NodeError> {
        let archive = self.slot.state().join("image.tar");
        image.write(&archive)?;
        self.import_image(&archive)?;
        fs::remove_file(&archive).map_err(NodeError::at("removing", &archive))
    }

    /// Loads an archive with an image into the container runtime.
    ///
    /// # Errors
    ///
    /// The runtime rejects it.
    pub fn import_image(&self, archive: &Path) -> Result<(), NodeError> {
        if self.runtime == Runtime::Crio {
            return crio::import_image(self, archive);
        }
        succeed(self.command("ctr")?.args(["--namespace", "k8s.io", "images", "import"]).arg(archive))?;
        Ok(())
    }

    /// Puts a pods-api binary on the node's PATH. After a new build, restart [`Component::PodsApi`].
    ///
    /// # Errors
    ///
    /// The link to it cannot be created.
    pub fn install(&self, pods_api: &Path) -> Result<(), NodeError> {
        self.link(OsStr::new("pods-api"), pods_api)
    }

    /// Creates a link to a program on the node's PATH. It has priority over a program of the machine with
    /// this name.
    ///
    /// # Errors
    ///
    /// The link cannot be created.
    pub fn link(&self, name: &OsStr, program: &Path) -> Result<(), NodeError> {
        let link = self.slot.state().join("bin").join(name);
        let _ = fs::remove_file(&link);
        symlink(program, &link).map_err(NodeError::at("creating", &link))
    }

    /// Puts all programs of a directory on the node's PATH.
    fn link_all(&self, directory: &Path) -> Result<(), NodeError> {
        let entries = fs::read_dir(directory).map_err(NodeError::at("reading", directory))?;
        for program in entries.flatten() {
            self.link(&program.file_name(), &program.path())?;
        }
        Ok(())
    }

    /// Removes the node, as dropping it does. No other node takes its place until the result is dropped.
    /// Returns `None` and does nothing if this process does not own the node.
    pub fn remove(mut self) -> Option<NodeLock> {
        self.finish()
    }

    #[allow(clippy::print_stderr, reason = "a failed test shows the log of pods-api")]
    fn finish(&mut self) -> Option<NodeLock> {
        let Owned { lock, mut janitor, mut keeper } = self.owned.take()?;
        let log = self.log(Component::PodsApi);
        if thread::panicking() && !log.is_empty() {
            eprintln!("the log of pods-api on the test node:\n{log}");
        }
        if let Err(error) = janitor.finish() {
            eprintln!("{error}");
        }
        // The janitor has killed all of them.
        for child in self.children.iter_mut().map(|(_, child)| child).chain([&mut keeper]) {
            let _ = child.wait();
        }
        Some(lock)
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.finish();
    }
}
