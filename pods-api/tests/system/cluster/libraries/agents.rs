//! The same agent with each client library. It answers questions with JSON, and with a string after an error.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use pods_api_client::{Cache, Client, ContainerCache, Error, Index, Key, Match, Options, PodExt as _};
use pods_api_testnode::Clients;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use crate::harness::ChildGuard;

pub(super) enum LibraryAgent {
    Go(ChildGuard, BufReader<ChildStdout>),
    Rust(Cache, Client, Options),
}

impl LibraryAgent {
    /// Starts an agent in each language. The selection is a namespace and a label selector.
    pub(super) fn both(program: &Path, socket: &Path, mask: &str, selection: [&str; 2]) -> [Self; 2] {
        let mut command = Command::new(program);
        command.arg(mask).args(selection).env("PODS_API_SOCKET", socket).env("GORACE", "halt_on_error=1");
        let mut child = ChildGuard(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let answers = BufReader::new(child.0.stdout.take().unwrap());
        let options =
            Options::default().socket(socket).fields([mask]).namespace(selection[0]).labels(selection[1]);
        [
            Self::Go(child, answers),
            Self::Rust(Cache::start(options.clone()), Client::new(options.clone()), options),
        ]
    }

    pub(super) fn ask(&mut self, question: &str, key: &str) -> Value {
        match self {
            Self::Go(child, answers) => {
                writeln!(child.0.stdin.as_ref().unwrap(), "{question} {key}").unwrap();
                serde_json::from_str(&answers.lines().next().expect("the agent runs").unwrap()).unwrap()
            }
            Self::Rust(_, _, options) if question == "cgroup" => {
                let containers = ContainerCache::start(options.clone());
                let found = Handle::current().block_on(containers.resolve(key.parse().unwrap()));
                found.map_or_else(|error| error.to_string().into(), |found| found.is_some().into())
            }
            Self::Rust(cache, client, _) => {
                let answer = Handle::current().block_on(answer(cache, client, question, key));
                answer.unwrap_or_else(|error| error.to_string().into())
            }
        }
    }
}

/// The agent in Go. `None` if it is not built.
pub(super) fn go_agent() -> Option<PathBuf> {
    Some(Clients::GoLibrary.find()?.join("testagent"))
}

async fn answer(cache: &Cache, client: &Client, question: &str, key: &str) -> Result<Value, Error> {
    let found = match question {
        "list" => {
            let pods = cache.list().into_iter().map(|pod| pod.to_json());
            return cache.stale().map_or(Ok(pods.collect()), Err);
        }
        "rule" => return Ok(client.who_am_i().await?.rule.into()),
        "ip" => cache.check_index(Index::Ip).map(|()| cache.by_ip(key.parse().unwrap()))?,
        "owner" => Some(Match::new(cache.owner_of_ip(key.parse().unwrap())?)),
        "container" => cache.check_index(Index::ContainerId).map(|()| cache.by_container_id(key))?,
        "await" => client.lookup(Key::Name("default", key), Duration::MAX).await?,
        "pid" => client.lookup(Key::Pid(key.parse().unwrap()), Duration::ZERO).await?,
        _ => panic!("unknown question {question}"),
    };
    let Some(found) = found else { return Ok(Value::Null) };
    Ok(json!([found.pod.name(), found.container_name.as_deref().unwrap_or_default(), found.is_deleted]))
}
