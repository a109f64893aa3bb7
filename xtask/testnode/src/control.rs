//! Starts and stops the programs of a running node.

use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::error::succeed;
use crate::{Component, NodeError, TestNode, cgroups, logind};

/// The time limit for the start of a component on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// If a component does not stop within this time, it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// A start that takes longer than this is reported.
const SLOW_START: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);
/// A probe starts a program, which takes CPU time from the component. So the pauses between probes grow up to
/// this.
const LONGEST_POLL: Duration = Duration::from_millis(300);
const LOG_LINES: usize = 20;

impl TestNode {
    /// Starts a component, unless it runs, and waits until it answers.
    ///
    /// After a start of the API server, also starts the scheduler and the controller manager again, unless
    /// they were stopped. Otherwise, they would wait for up to half a minute before they connect again.
    ///
    /// # Errors
    ///
    /// The component ends or does not answer. The error contains the end of its log.
    pub fn start_component(&mut self, component: Component) -> Result<(), NodeError> {
        let was_running = self.pid(component).is_some();
        if !was_running {
            // A DaemonSet can run pods-api, too. Its answer must not count as that of this component.
            if component == Component::PodsApi && self.has_listener() && self.answers(component) {
                return Err(NodeError::ServedByPod);
            }
            self.launch(component)?;
        }
        self.wait_until_ready(component)?;
        if component == Component::ApiServer && !was_running {
            for client in [Component::ControllerManager, Component::Scheduler] {
                if !self.stop_marker(client).exists() {
                    self.end(client, Signal::TERM);
                    self.launch(client)?;
                }
            }
        }
        Ok(())
    }

    /// Stops a component, if it runs. Kills it if it does not stop within ten seconds.
    pub fn stop_component(&mut self, component: Component) {
        // This fails only if the node is being removed.
        let _ = File::create(self.stop_marker(component));
        self.end(component, Signal::TERM);
    }

    /// Kills a component, if it runs.
    pub fn kill_component(&mut self, component: Component) {
        self.end(component, Signal::KILL);
    }

    /// Stops a component and starts it again.
    ///
    /// # Errors
    ///
    /// See [`TestNode::start_component`].
    pub fn restart_component(&mut self, component: Component) -> Result<(), NodeError> {
        self.stop_component(component);
        self.start_component(component)
    }

    /// The process of a component. `None` if it does not run.
    pub fn pid(&self, component: Component) -> Option<Pid> {
        cgroups::find_process(self.slot, component.name(), |arguments| component.has_arguments(arguments))
    }

    /// Returns the log of a component since its last start.
    pub fn log(&self, component: Component) -> String {
        fs::read_to_string(self.log_path(component)).unwrap_or_default()
    }

    /// The path of a component's log.
    pub fn log_path(&self, component: Component) -> PathBuf {
        self.slot.state().join("log").join(format!("{component}.log"))
    }

    /// Gives a component one more flag, from its next start by this process on.
    pub fn add_flag(&mut self, component: Component, flag: &str) {
        self.added_flags.push((component, flag.to_owned()));
    }

    /// Exists after [`TestNode::stop_component`], also if another process called it.
    fn stop_marker(&self, component: Component) -> PathBuf {
        self.slot.state().join("log").join(format!("{component}.stopped"))
    }

    fn end(&mut self, component: Component, mut signal: Signal) {
        let start = Instant::now();
        let mut signalled = None;
        while let Some(pid) = self.pid(component) {
            if start.elapsed() > STOP_TIMEOUT {
                signal = Signal::KILL;
            }
            if signalled != Some((pid, signal)) {
                // This fails only if the process has just ended.
                let _ = kill_process(pid, signal);
                signalled = Some((pid, signal));
            }
            thread::sleep(POLL);
        }
        // A process that exits loses its command line before it closes its sockets, and leaves its cgroup
        // after that.
        while signalled.is_some_and(|(pid, _)| cgroups::processes(self.slot).contains(&pid)) {
            thread::sleep(POLL);
        }
        self.children.retain_mut(|(_, child)| matches!(child.try_wait(), Ok(None)));
    }

    /// Starts a component, and does not wait until it answers.
    pub(crate) fn launch(&mut self, component: Component) -> Result<(), NodeError> {
        let _ = fs::remove_file(self.stop_marker(component));
        let path = self.log_path(component);
        // Keep the log of the previous run. There is none at the first start.
        let _ = fs::rename(&path, path.with_extension("previous.log"));
        let log = File::create(&path).map_err(NodeError::at("creating", &path))?;
        let mut command = self.command(component.name())?;
        // The component must not get the settings of the test or the test runner.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("PODS_API_") {
                command.env_remove(name);
            }
        }
        let errors = log.try_clone().map_err(NodeError::at("opening", &path))?;
        command.args(component.arguments()).current_dir("/").process_group(0);
        if component == Component::Kubelet {
            command.arg(format!("--hostname-override={}", self.name));
            // Of two equal flags, the last one counts.
            command.args(self.new_address.map(|address| format!("--node-ip={address}")));
            command.env("DBUS_SYSTEM_BUS_ADDRESS", format!("unix:path={}", logind::BUS));
        }
        let added_flags = self.added_flags.iter().filter(|(owner, _)| *owner == component);
        command.args(added_flags.map(|(_, flag)| flag));
        command.stdin(Stdio::null()).stdout(log).stderr(errors);
        let child = command.spawn().map_err(NodeError::at("starting", component.name()))?;
        self.children.push((component, child));
        Ok(())
    }

    pub(crate) fn wait_until_ready(&mut self, component: Component) -> Result<(), NodeError> {
        match component.probe() {
            Some(probe) => self.wait_for(component, "answer", probe),
            None => Ok(()),
        }
    }

    /// Whether a program listens on the socket of pods-api. Returns at once. A probe waits a second for a
    /// listener, and the bench would count that time as a part of the server's start.
    fn has_listener(&self) -> bool {
        UnixStream::connect(self.path("/run/pods-api/pods-api.sock")).is_ok()
    }

    /// Whether the component, or another program in its place, answers at this moment.
    fn answers(&self, component: Component) -> bool {
        let probe =
            component.probe().and_then(|probe| Some(self.command(probe[0]).ok()?.args(&probe[1..]).output()));
        probe.is_some_and(|output| output.is_ok_and(|output| output.status.success()))
    }

    /// Repeats a command on the node until it succeeds. Fails if the component that it needs ends. If it
    /// takes long, prints what the component has to do.
    pub(crate) fn wait_for(
        &mut self,
        component: Component,
        task: &str,
        probe: &[&str],
    ) -> Result<(), NodeError> {
        let start = Instant::now();
        let mut is_reported = false;
        loop {
            let answer = succeed(self.command(probe[0])?.args(&probe[1..]));
            let Err(error) = answer else { return Ok(()) };
            let child = self.children.iter_mut().rev().find(|(other, _)| *other == component);
            let problem = match child.map(|(_, child)| child.try_wait()) {
                Some(Ok(Some(status))) => format!("ended ({status})"),
                _ if start.elapsed() > START_TIMEOUT => {
                    format!("is not ready after {} s: {error}", START_TIMEOUT.as_secs())
                }
                _ => {
                    if start.elapsed() > SLOW_START && !is_reported {
                        report(component, task);
                        is_reported = true;
                    }
                    thread::sleep((start.elapsed() / 10).clamp(POLL, LONGEST_POLL));
                    continue;
                }
            };
            let log = self.log(component);
            let lines: Vec<_> = log.lines().collect();
            let log = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            return Err(NodeError::Component { component, problem, log });
        }
    }
}

#[allow(clippy::print_stderr, reason = "a person who waits must see why")]
fn report(component: Component, task: &str) {
    eprintln!("waiting for {component} to {task}");
}
