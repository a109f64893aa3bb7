use std::num::NonZeroUsize;

use pods_api_client::Container;
use pods_api_client::fake::{self, PodBuilder};

use super::keys::LineKey;
use super::*;

const WEB: &str = "7c0f6a52-0000-4000-8000-00000000c001";
const DATABASE: &str = "0123456789abcdef0123456789abcdef";

fn id(digit: &str) -> String {
    digit.repeat(64)
}

/// Returns at most `.1` bytes for each read.
struct Trickle<'a>(&'a [u8], usize);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len().min(self.1);
        self.0.read(&mut buffer[..room])
    }
}

async fn annotated(input: impl Read) -> Vec<u8> {
    let pods = [("web", WEB, "10.0.0.7", "a"), ("db", DATABASE, "fd00::8", "b")];
    let containers = pods.iter().zip(71..).map(|((_, uid, _, digit), cgroup_id)| {
        let mut container = Container::default();
        (container.id, container.pod_uid, container.name) = (id(digit), (*uid).into(), "main".into());
        container.cgroup_ids = vec![cgroup_id];
        container
    });
    let (pods, _pod_writer) =
        fake::cache(pods.map(|(name, uid, ip, _)| {
            PodBuilder::new("shop", name).uid(uid).ip(ip.parse().unwrap()).build()
        }));
    let (cache, _writer) = fake::container_cache(pods, containers);
    let mut output = Vec::new();
    annotate(
        input,
        &mut output,
        Columns::default(),
        PodNames::new(Some(cache.pods().clone()), Some(cache), None),
    )
    .await
    .unwrap();
    output
}

#[tokio::test]
async fn only_the_uid_of_a_pod_hides_an_ip() {
    let check = async |format: &str, expected: &str| {
        for unknown in ["9d1c2e3f-0000-4000-8000-00000000dead", "feedfacefeedfacefeedfacefeedface"] {
            let line = format!("peer 10.0.0.7:80 {}", format.replace("ID!", unknown));
            let output = String::from_utf8(annotated(line.as_bytes()).await).unwrap();
            assert_eq!(output, format!("{line}{expected}"));
        }
    };
    for format in [
        r#""GET / HTTP/1.1" 0.004 502 ID!"#,
        r#"{"log": "\"DELETE /orders/ID! HTTP/2.0\" 204"}"#,
        r#"{"sessionId": "ID!"}"#,
        "X-Request-Id: ID!",
        "{'req_id': 'ID!'}",
        r#""GET /api/pods HTTP/1.1" "client" "ID!""#,
        r#"{"pod":"web","trace_id":"ID!"}"#,
        "/pods?request_id=ID!",
        "traceparent: 00-ID!-00f067aa0ba902b7-01",
    ] {
        check(format, "\tshop/web").await;
    }
    for format in [
        r#"pod="shop/old" podUID="ID!""#,
        r#"{"name": "old", "uid": "ID!"}"#,
        "K8S_POD_UID=ID!",
        "shop old ID!",
        "shop,old,ID!",
        "Add: shop:old:ID!:net1",
        "pod shop/old (ID!)",
        "the request for pod ID! has failed",
        "deleted pod ID!",
        "/var/log/pods/shop_old_ID!/main/0.log",
        "/var/lib/kubelet/pods/ID!/volumes",
        r#"HTTP lifecycle hook (/warm) in Pod "old_shop(ID!)" failed"#,
        "tracer request-router-x2x4z ID! app=request-router",
        "shop debug-session ID!",
        r#"{"pod":{"id":"ID!"}}"#,
        "k8sUID=ID!",
        r#"k8s_main_old_shop_ID!_0 "GET / HTTP/1.1" 200"#,
        r#""GET / HTTP/1.1" 200 pod_id=ID!"#,
        r#""GET / HTTP/1.1" 200 k8sUID=ID!"#,
        r#"{"body":"\"GET / HTTP/1.1\" 200","attributes":[{"key":"k8s.pod.uid","value":{"stringValue":"ID!"}}]}"#,
        r#"{"log":"\"GET / HTTP/1.1\" 200","pod":{"id":"ID!"}}"#,
        r#""GET / HTTP/1.1" 200 k8s.pod.uid: Str(ID!)"#,
        r#""GET / HTTP/1.1" 200 container=k8s_main_old_shop_ID!_0"#,
        r#"msg="GET /healthz failed for old_shop(ID!)""#,
        r#"msg="DEL /var/run/netns/cni-1 for shop/old (ID!)""#,
    ] {
        check(format, "").await;
    }
}

#[tokio::test]
async fn each_kind_of_key_names_its_pod_and_a_lasting_one_wins() {
    let (web, database, escaped) = (id("a"), id("b"), WEB.replace('-', "_"));
    let request = "9d1c2e3f-0000-4000-8000-00000000dead";
    for (line, expected) in [
        (format!("/var/log/pods/shop_web_{WEB}/main/0.log"), "\tshop/web"),
        (format!("file=/var/log/pods/{DATABASE}_{database}_{WEB}/main/0.log: rotated"), "\tshop/web"),
        (format!("removing {DATABASE}_web_{WEB}."), "\tshop/web"),
        (format!("/var/log/pods/shop_{WEB}_{}/main/0.log 10.0.0.7", "f".repeat(32)), ""),
        (format!("/var/log/containers/{DATABASE}_shop_main-{web}.log"), "\tshop/web/main"),
        (format!("/var/log/containers/{DATABASE}-{}_shop_main-aa.log", "x".repeat(205)), ""),
        (format!("/var/lib/kubelet/pods/{WEB}/volumes/logs/shop_db_{DATABASE}/main/0.log"), "\tshop/web"),
        (format!("/tmp/{WEB}_dump_1"), "\tshop/web"),
        (format!("/data/{WEB}/job_run_{request}"), "\tshop/web"),
        (format!("0::/kubepods/besteffort/pod{WEB}/{web}/a_b_{DATABASE}"), "\tshop/web/main"),
        (format!("task_memcg=/kubepods/pod{WEB}/{web}/a_b_{DATABASE},task=app"), "\tshop/web/main"),
        (format!("/run/containerd/k8s.io/{web}/rootfs/data/my_app_logs/web/1.log"), "\tshop/web/main"),
        (format!("/run/containerd/k8s.io/{web}/rootfs/tmp/tmp_upload_{request}"), "\tshop/web/main"),
        ("10.0.0.7 open /data/my_app_logs/web/20270105.log".to_owned(), "\tshop/web"),
        (format!("10.0.0.7 \"GET /files/report_2026_{request} HTTP/1.1\""), "\tshop/web"),
        (format!("10.0.0.7 request_id_{request} done"), "\tshop/web"),
        (format!("uid={DATABASE}"), "\tshop/db"),
        (format!("{} 2 minutes ago", &web[..13]), "\tshop/web/main"),
        (
            format!("0::/kubepods.slice/kubepods-pod{escaped}.slice/cri-containerd-{web}.scope"),
            "\tshop/web/main",
        ),
        (format!("/kubepods/pod{WEB}/x/pod{DATABASE}/{database}"), "\tshop/web"),
        (
            format!("oom-kill:cpuset={web},task_memcg=/kubepods/pod{DATABASE}/{database},pid=7"),
            "\tshop/db/main",
        ),
        (format!("oom-kill:cpuset={web},task_memcg=/system.slice/a.service,pid=7"), ""),
        (format!("containerd://{database} reached 10.0.0.7"), "\tshop/db/main"),
        (format!("container {} had 10.0.0.7", id("c")), ""),
        ("cgroup=72 cat".into(), "\tshop/db/main"),
        ("cgroup_id=1 curl 10.0.0.7".into(), ""),
        ("1798761600000 IP 10.0.0.7.80 > 10.0.0.1.5: 71".into(), "\tshop/web"),
        ("source:10.0.0.7:80 [fd00::8]:5432 [::ffff:10.0.0.7]:1".into(), "\tshop/web,shop/db"),
        ("IP6 fd00::1.80 > fd00::8: ICMP6".into(), "\tshop/db"),
        ("71 72 110.0.0.7 10.0.0.71 12:00:71".into(), ""),
    ] {
        assert_eq!(String::from_utf8(annotated(line.as_bytes()).await).unwrap(), format!("{line}{expected}"));
    }
}

/// The file begins with the name, UID, container ID, pod IP and PIDs of two pods of a real node. `shipper`
/// reads the log of `web` and connects to it. Then comes the output of each tool, with the right pod after a
/// tab.
#[tokio::test]
async fn recorded_output_of_real_tools_gets_the_pod_that_owns_each_row() {
    let mut sections = include_str!("recorded.txt").split("\n$ ");
    let facts: Vec<Vec<_>> = sections.next().unwrap().lines().map(|line| line.split(' ').collect()).collect();
    let (pods, _writer) = fake::cache(facts.iter().map(|it| {
        PodBuilder::new("default", it[0])
            .uid(it[1])
            .container("main", it[2])
            .ip(it[3].parse().unwrap())
            .build()
    }));
    for (tool, expected) in sections.map(|section| section.split_once('\n').unwrap()) {
        let processes = facts.iter().flat_map(|it| {
            it[4..].iter().map(|pid| (pid.parse().unwrap(), pods.by_container_id(it[2]).unwrap()))
        });
        let names = PodNames::new(Some(pods.clone()), None, None).with_processes(processes);
        let input: String =
            expected.lines().flat_map(|line| [line.split('\t').next().unwrap(), "\n"]).collect();
        let mut output = Vec::new();
        annotate(input.as_bytes(), &mut output, Columns::default(), names).await.unwrap();
        assert_eq!(String::from_utf8(output).unwrap(), expected, "{tool}");
    }
}

#[tokio::test]
async fn no_byte_is_lost_or_changed() {
    let long =
        |length: usize, end: &str| [b"cgroup=71 ", &vec![0xff; length - 10][..], end.as_bytes()].concat();
    let mut lines = vec![long(10, "\n"), long(12, "\r\n"), long(5 * SEARCHED_BYTES, "\n")];
    lines.extend(
        (SEARCHED_BYTES - 2..=SEARCHED_BYTES).flat_map(|length| [long(length, "\r\n"), long(length, "\n")]),
    );
    lines.push(long(SEARCHED_BYTES, ""));
    let expected = lines.iter().flat_map(|line| {
        let (text, end) =
            line.split_at(line.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(line.len()));
        [text, b"\tshop/web/main", end].concat()
    });
    let expected: Vec<_> = expected.collect();
    for step in [7, usize::MAX] {
        assert!(annotated(Trickle(&lines.concat(), step)).await == expected, "{step} bytes at a time");
    }
}

/// Returns the PIDs and cgroup IDs of each line, and `-` for a heading.
fn numbers(mut columns: Columns, text: &str) -> String {
    let mut keys = LineKeys::default();
    let lines = text.lines().map(str::as_bytes).map(|line| {
        if columns.read(line) {
            return "-".to_owned();
        }
        keys.find(line, &columns);
        let numbers = keys.lasting.iter().chain(&keys.reused).filter_map(|key| match key {
            LineKey::Pid(pid) => Some(pid.to_string()),
            LineKey::CgroupId(id) => Some(format!("c{id}")),
            _ => None,
        });
        numbers.collect::<Vec<_>>().join("+")
    });
    lines.collect::<Vec<_>>().join(",")
}

#[test]
fn number_is_a_key_only_under_a_heading_or_after_its_name() {
    for (text, expected) in [
        ("7 sh\n  PID  PPID CMD\n    8     1 sh --pid=9 80\n\n10 total", ",-,8,,"),
        ("COMMAND         PID\nWeb Content 2    11\nsh               12", "-,11,12"),
        ("  VSZ RSS PID\n1234567 123 13", "-,13"),
        ("PID\tCOMM\n14\tcat 1 2\nLost 3 events", "-,14,"),
        ("PID CGROUP_ID\n15 71", "-,c71"),
        ("PID CMD\n16 app --token 7c0f6a52-0000-4000-8000-00000000c00f", "-,16"),
        ("TGID TID\n22 0\n0 23\n- 24\n0 0\npid=0", "-,22,23,24,,"),
        ("could not find the PID\n1 2 3 4 5", ","),
        ("CPU: 1 PID: 17\n[  pid  ]   uid\n[  18]   0", ",,"),
        (r#"ESTAB 0 0 10.0.0.7:80 users:(("a",pid=19,fd=3),("a",pid=20,fd=3)) ppid=1"#, "19+20"),
        ("pid=99999999999999999999999 pid= pid=1x 0::/init.scope pid=21", ""),
    ] {
        assert_eq!(numbers(Columns::default(), text), expected, "{text}");
    }
    let named = |pid, cgroup_id| Columns::new(NonZeroUsize::new(pid), NonZeroUsize::new(cgroup_id));
    assert_eq!(numbers(named(2, 0), "1 sshd[22]: 3\n\n1 23\n1 2kB\n1"), "22,,23,,");
    assert_eq!(numbers(named(0, 1), "@calls[71]: 5\n@[72, read]: 6"), "c71,c72");
}
