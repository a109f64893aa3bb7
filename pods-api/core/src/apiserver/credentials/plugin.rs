//! Runs the credential plugin of a kubeconfig (`exec`). Blocks.
//!
//! As in kubectl, the credential is used until it expires or the API server rejects it. The plugin has no
//! terminal, and does not write to the server's log.

use std::io::{self, Read};
use std::os::fd::AsFd;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use k8s_openapi::jiff::Timestamp;
use kube_client::config::ExecConfig;
use pods_api_process::lock;
use serde_json::{Value, json};

use super::tls::{ClientIdentity, Pem};

/// How long a plugin may run.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often the output of a running plugin is read.
const READ_INTERVAL: Duration = Duration::from_millis(5);
/// The most bytes that are read of each output.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;
/// The most characters of the plugin's error message that are shown.
const MAX_MESSAGE_CHARACTERS: usize = 500;
/// A credential is replaced this long before it expires.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// The thread `credentials` writes it. Reports read it, and so do the callers that wait for that thread.
static RUNNING: Mutex<Option<RunningPlugin>> = Mutex::new(None);

/// A plugin that has not ended yet.
#[derive(Clone)]
pub struct RunningPlugin {
    /// See [`Plugin::name`].
    pub name: String,
    pub since: Instant,
}

/// A plugin, and its last credential.
pub(super) struct Plugin {
    config: ExecConfig,
    /// Locked while the plugin runs, so that it runs once for several requests.
    last: Mutex<Option<PluginCredential>>,
    /// Set by a request, which must not wait for that lock.
    is_rejected: AtomicBool,
}

/// What a plugin has printed.
#[derive(Clone)]
pub(super) struct PluginCredential {
    pub(super) token: Option<String>,
    pub(super) identity: Option<ClientIdentity>,
    expires: Option<SystemTime>,
}

/// The plugin that runs now.
pub fn running_plugin() -> Option<RunningPlugin> {
    lock(&RUNNING).clone()
}

impl PluginCredential {
    fn expires_soon(&self) -> bool {
        self.expires.is_some_and(|expires| expires <= SystemTime::now() + EXPIRY_MARGIN)
    }
}

impl Plugin {
    pub(super) fn new(config: ExecConfig) -> Self {
        Self { config, last: Mutex::default(), is_rejected: AtomicBool::default() }
    }

    /// Names the plugin in messages. Omits its arguments, which can be secrets.
    pub(super) fn name(&self) -> String {
        format!("the plugin {}", self.command())
    }

    /// Returns the last credential. Runs the plugin if there is none, or if it was rejected or expires soon.
    pub(super) fn credential(&self) -> Result<PluginCredential, String> {
        let mut last = lock(&self.last);
        let is_rejected = self.is_rejected.swap(false, Ordering::Relaxed);
        if let Some(credential) = &*last
            && !is_rejected
            && !credential.expires_soon()
        {
            return Ok(credential.clone());
        }

        // The old credential must not be used again, even if the plugin fails.
        *last = None;
        *lock(&RUNNING) = Some(RunningPlugin { name: self.name(), since: Instant::now() });
        let result = self.run(TIMEOUT);
        *lock(&RUNNING) = None;

        let credential = result.map_err(|reason| format!("{} {reason}", self.name()))?;
        *last = Some(credential.clone());
        Ok(credential)
    }

    /// Records that the API server has rejected the credential.
    pub(super) fn reject(&self) {
        self.is_rejected.store(true, Ordering::Relaxed);
    }

    fn command(&self) -> &str {
        self.config.command.as_deref().unwrap_or_default()
    }

    /// Runs the plugin, and kills it after `timeout`. The error continues a sentence that begins with its
    /// name.
    fn run(&self, timeout: Duration) -> Result<PluginCredential, String> {
        let mut child = match self.spawn() {
            Ok(child) => child,
            Err(error) => {
                let hint = self.config.install_hint.as_deref().filter(|hint| !hint.is_empty());
                let advice = one_line(hint.unwrap_or("check its path and PATH"));
                return Err(format!("cannot be started: {error}; {advice}"));
            }
        };

        let output = match wait_for_output(&mut child, timeout) {
            Ok(output) => output,
            Err(error) => {
                // These fail only if the plugin has ended.
                let _ = child.kill();
                let _ = child.wait();
                return Err(format!("was stopped: {error}"));
            }
        };
        if !output.status.success() {
            let message = one_line(&String::from_utf8_lossy(&output.stderr));
            return Err(format!("failed ({}): {message}", output.status));
        }
        self.parse(&output.stdout)
    }

    /// Starts the plugin with its arguments and variables, and with the request in `KUBERNETES_EXEC_INFO`.
    fn spawn(&self) -> io::Result<Child> {
        let mut request = json!({
            "apiVersion": self.config.api_version,
            "kind": "ExecCredential",
            "spec": {"interactive": false},
        });
        if let Some(cluster) = &self.config.cluster {
            request["spec"]["cluster"] = json!(cluster);
        }

        let variables = self.config.env.iter().flatten();
        Command::new(self.command())
            .args(self.config.args.iter().flatten())
            .envs(variables.filter_map(|variable| variable.get("name").zip(variable.get("value"))))
            .env("KUBERNETES_EXEC_INFO", request.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
    }

    /// Reads the `ExecCredential` that the plugin has printed. The errors do not contain the output, which is
    /// a secret.
    fn parse(&self, output: &[u8]) -> Result<PluginCredential, String> {
        // kubectl also accepts YAML.
        let printed: Value = serde_json::from_slice(output)
            .or_else(|_| serde_saphyr::from_slice(output))
            .map_err(|_| "printed no ExecCredential")?;
        let field = |name: &str| printed["status"][name].as_str().filter(|text| !text.is_empty());
        let pem = |name| {
            field(name).map(|text| Pem { origin: format!("{name} of {}", self.name()), text: text.into() })
        };

        let token = field("token").map(str::to_owned);
        let identity = match (pem("clientCertificateData"), pem("clientKeyData")) {
            (Some(certificate), Some(key)) => Some(ClientIdentity { certificate, key }),
            _ => None,
        };
        let expires = match field("expirationTimestamp").map(str::parse::<Timestamp>) {
            Some(Ok(time)) => Some(SystemTime::from(time)),
            Some(Err(_)) => return Err("printed an invalid expirationTimestamp".to_owned()),
            None => None,
        };
        if token.is_none() && identity.is_none() {
            return Err("printed neither a token nor a certificate with its key".to_owned());
        }
        Ok(PluginCredential { token, identity, expires })
    }
}

/// Waits for the end of the plugin, not for that of its output: a process that it has started can keep that
/// open.
fn wait_for_output(child: &mut Child, timeout: Duration) -> io::Result<Output> {
    let deadline = Instant::now() + timeout;
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    loop {
        let status = child.try_wait()?;
        read_available(child.stdout.as_mut(), &mut stdout)?;
        read_available(child.stderr.as_mut(), &mut stderr)?;
        match status {
            Some(status) => return Ok(Output { status, stdout, stderr }),
            None if Instant::now() < deadline => std::thread::sleep(READ_INTERVAL),
            None => return Err(io::Error::other(format!("it did not end within {timeout:?}"))),
        }
    }
}

/// Appends what the pipe has, without waiting. Fails when the output reaches [`MAX_OUTPUT_BYTES`].
fn read_available(pipe: Option<&mut (impl Read + AsFd)>, output: &mut Vec<u8>) -> io::Result<()> {
    let Some(pipe) = pipe else { return Ok(()) };
    rustix::io::ioctl_fionbio(&*pipe, true)?;
    match pipe.take(MAX_OUTPUT_BYTES - output.len() as u64).read_to_end(output) {
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ if output.len() as u64 == MAX_OUTPUT_BYTES => Err(io::Error::other("its output is too long")),
        _ => Ok(()),
    }
}

fn one_line(text: &str) -> String {
    let words = text.split(|character: char| character.is_whitespace() || character.is_control());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").chars().take(MAX_MESSAGE_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, timeout: Duration) -> Result<Option<String>, String> {
        let config = json!({"apiVersion": "v", "command": "sh", "args": ["-c", script],
            "env": [{"name": "OWN", "value": "set"}]});
        Plugin::new(serde_json::from_value(config).unwrap()).run(timeout).map(|credential| credential.token)
    }

    #[test]
    fn plugin_has_its_variables_and_no_terminal() {
        let script =
            r#"case $KUBERNETES_EXEC_INFO in *'"interactive":false'*) echo "status: {token: $OWN}"; esac"#;
        assert_eq!(run(script, TIMEOUT), Ok(Some("set".to_owned())));
    }

    #[test]
    fn error_has_the_message_of_the_plugin_and_no_secret() {
        for (script, expected) in [
            ("echo SECRET; printf 'no\\nrole' >&2; exit 3", "failed (exit status: 3): no role"),
            ("echo '{\"SECRET'", "printed no ExecCredential"),
            ("echo SECRET", "printed neither a token nor a certificate with its key"),
            ("exec yes SECRET", "was stopped: its output is too long"),
        ] {
            assert_eq!(run(script, TIMEOUT), Err(expected.to_owned()));
        }
    }

    #[test]
    fn plugin_that_hangs_is_stopped() {
        let error = run("exec sleep 600", Duration::from_millis(10)).unwrap_err();
        assert_eq!(error, "was stopped: it did not end within 10ms");
    }
}
