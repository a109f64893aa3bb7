//! Connections while DNS is slow, wrong or missing, on a paused clock.

use std::future::pending;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const FOR_EVER: Duration = Duration::from_secs(1 << 20);

const OLD: &str = "192.0.2.1";
const NEW: &str = "192.0.2.2";

/// A host, its name server, and the servers at its addresses.
struct Network {
    host: Arc<Host>,
    dns: Arc<Mutex<NameServer>>,
}

#[derive(Default)]
struct NameServer {
    delay: Duration,
    /// Without any, a lookup fails.
    addresses: Vec<SocketAddr>,
    lookups: usize,
}

/// What happens at an address where the server is not.
#[derive(Debug, Clone, Copy)]
enum Elsewhere {
    Refusal,
    Silence,
}

fn address(text: &str) -> SocketAddr {
    SocketAddr::new(text.parse().unwrap(), 0)
}

impl Network {
    fn new(delay: Duration, addresses: &[&str]) -> Self {
        let dns = Arc::<Mutex<NameServer>>::default();
        let asked = dns.clone();
        let host = Host::new("api.example", move |_| {
            let mut dns = lock(&asked);
            dns.lookups += 1;
            let answer = if dns.addresses.is_empty() {
                Err("no such name".to_owned())
            } else {
                Ok(dns.addresses.clone())
            };
            sleep(dns.delay).map(|()| answer).boxed()
        });
        let network = Self { host, dns };
        network.answer(delay, addresses);
        network
    }

    /// A host that has connected to [`OLD`].
    async fn with_last_answer() -> Self {
        let network = Self::new(Duration::ZERO, &[OLD]);
        network.connect(OLD, Elsewhere::Refusal).await.unwrap();
        network
    }

    fn answer(&self, delay: Duration, addresses: &[&str]) {
        let mut dns = lock(&self.dns);
        dns.delay = delay;
        dns.addresses = addresses.iter().copied().map(address).collect();
    }

    /// Connects while the server has the address `server`. Returns how long that took.
    async fn connect(&self, server: &str, elsewhere: Elsewhere) -> Result<Duration, String> {
        let started = Instant::now();
        let server = address(server);
        let attempt = |tried| async move {
            match elsewhere {
                _ if tried == server => Ok(()),
                Elsewhere::Refusal => Err("refused".into()),
                Elsewhere::Silence => pending().await,
            }
        };
        self.host.clone().connect(attempt).await.map_err(|error| error.to_string())?;
        Ok(started.elapsed())
    }

    /// Connects while all addresses answer, [`OLD`] after `old` and the others after `new`. Returns the
    /// address of the connection.
    async fn connect_to_any(&self, old: Duration, new: Duration) -> SocketAddr {
        let attempt = |tried| sleep(if tried == address(OLD) { old } else { new }).map(move |()| Ok(tried));
        self.host.clone().connect(attempt).await.unwrap()
    }

    fn problem(&self) -> (String, bool) {
        let problem = self.host.problem().unwrap();
        (problem.description, problem.has_address)
    }
}

#[tokio::test(start_paused = true)]
async fn one_slow_lookup_serves_all_connections() {
    let network = Network::new(2 * SECOND, &[OLD]);
    let waits = join_all((0..100).map(|_| network.connect(OLD, Elsewhere::Refusal))).await;
    assert_eq!(waits, vec![Ok(2 * SECOND); 100]);
    assert_eq!(lock(&network.dns).lookups, 1);
    assert_eq!(network.problem(), ("the DNS lookup of api.example is slow: it took 2s".to_owned(), true));

    sleep(REPORTED_FOR).await;
    assert!(network.host.problem().is_none());
}

#[tokio::test(start_paused = true)]
async fn last_answer_serves_while_a_lookup_is_slow_hangs_or_fails() {
    for (delay, addresses) in [(2 * SECOND, &[OLD][..]), (FOR_EVER, &[OLD]), (Duration::ZERO, &[])] {
        let network = Network::with_last_answer().await;
        network.answer(delay, addresses);
        for _ in 0..100 {
            let wait = network.connect(OLD, Elsewhere::Refusal).await.unwrap();
            assert!(wait <= HEAD_START, "{wait:?} with {delay:?}");
            sleep(SECOND / 2).await;
        }
        assert!(network.problem().1, "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn old_address_is_not_tried_while_dns_works() {
    let network = Network::with_last_answer().await;
    network.answer(SECOND / 100, &[NEW]);
    assert_eq!(network.connect(OLD, Elsewhere::Refusal).await, Err("refused".to_owned()));
    assert!(network.host.problem().is_none());
}

#[tokio::test(start_paused = true)]
async fn changed_address_costs_no_more_than_its_lookup() {
    for elsewhere in [Elsewhere::Refusal, Elsewhere::Silence] {
        let network = Network::with_last_answer().await;
        network.answer(2 * SECOND, &[NEW]);
        assert_eq!(network.connect(NEW, elsewhere).await, Ok(2 * SECOND), "{elsewhere:?}");
        assert_eq!(network.connect(NEW, elsewhere).await, Ok(HEAD_START), "{elsewhere:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn dead_address_is_waited_for_once() {
    let network = Network::new(Duration::ZERO, &[OLD, NEW]);
    assert_eq!(network.connect(NEW, Elsewhere::Silence).await, Ok(ATTEMPT_DELAY));
    for _ in 0..10 {
        assert_eq!(network.connect(NEW, Elsewhere::Silence).await, Ok(FAILED_ATTEMPT_DELAY));
        sleep(60 * SECOND).await;
    }
    assert_eq!(network.connect(OLD, Elsewhere::Silence).await, Ok(Duration::ZERO), "it can come back");
}

#[tokio::test(start_paused = true)]
async fn restarted_server_gets_the_next_connection_for_which_dns_names_it_first() {
    let handshake = SECOND / 10;
    for elsewhere in [Elsewhere::Refusal, Elsewhere::Silence] {
        let network = Network::new(Duration::ZERO, &[OLD, NEW]);
        network.connect(NEW, elsewhere).await.unwrap();
        network.answer(Duration::ZERO, &[NEW, OLD]);
        network.connect(OLD, elsewhere).await.unwrap();

        for order in [[NEW, OLD], [OLD, NEW], [NEW, OLD]] {
            network.answer(Duration::ZERO, &order);
            assert_eq!(
                network.connect_to_any(handshake, handshake).await,
                address(order[0]),
                "{elsewhere:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn distant_server_that_is_back_loses_only_once() {
    let network = Network::new(Duration::ZERO, &[OLD, NEW]);
    network.connect(NEW, Elsewhere::Silence).await.unwrap();
    for expected in [NEW, OLD] {
        assert_eq!(network.connect_to_any(SECOND / 2, Duration::ZERO).await, address(expected));
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_of_all_addresses_each_attempt_has_its_full_time() {
    let network = Network::new(Duration::ZERO, &[OLD, NEW]);
    network.connect("192.0.2.3", Elsewhere::Refusal).await.unwrap_err();
    assert_eq!(network.connect_to_any(SECOND / 2, Duration::ZERO).await, address(OLD));
}

#[tokio::test(start_paused = true)]
async fn dead_ip_family_costs_one_attempt() {
    let network = Network::new(Duration::ZERO, &["2001:db8::1", "2001:db8::2", "2001:db8::3", NEW]);
    assert_eq!(network.connect(NEW, Elsewhere::Silence).await, Ok(ATTEMPT_DELAY));
    assert_eq!(network.connect(NEW, Elsewhere::Silence).await, Ok(FAILED_ATTEMPT_DELAY));
}

#[tokio::test(start_paused = true)]
async fn lookup_that_outlasts_its_connection_serves_the_next_one() {
    let network = Network::new(15 * SECOND, &[OLD]);
    let error = network.connect(OLD, Elsewhere::Refusal).await.unwrap_err();
    assert_eq!(error, "the DNS lookup of api.example takes more than 10 s");
    let description = "the DNS lookup of api.example is slow: it has had no answer for 10s";
    assert_eq!(network.problem(), (description.to_owned(), false));
    assert_eq!(network.connect(OLD, Elsewhere::Refusal).await, Ok(5 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn lookup_that_hangs_is_replaced_and_its_late_answer_is_ignored() {
    let network = Network::new(30 * SECOND, &[OLD]);
    network.connect(NEW, Elsewhere::Refusal).await.unwrap_err();
    network.answer(Duration::ZERO, &[NEW]);
    assert_eq!(network.connect(NEW, Elsewhere::Refusal).await, Ok(Duration::ZERO));

    sleep(30 * SECOND).await;
    assert_eq!(network.host.state.borrow().addresses, [address(NEW)]);
    assert!(network.host.problem().is_none());
}

#[tokio::test(start_paused = true)]
async fn error_names_the_lookup_unless_the_address_is_current() {
    let network = Network::with_last_answer().await;
    assert_eq!(network.connect(NEW, Elsewhere::Silence).await, Err("timed out".to_owned()));

    network.answer(Duration::ZERO, &[]);
    let failure = "the DNS lookup of api.example has failed: no such name";
    let error = network.connect(NEW, Elsewhere::Refusal).await.unwrap_err();
    assert_eq!(error, format!("{failure}, and its last known address does not connect: refused"));
    assert_eq!(network.problem(), (failure.to_owned(), false));
}

#[tokio::test(start_paused = true)]
async fn refusal_at_one_address_hides_no_failed_handshake_at_another() {
    let network = Network::new(Duration::ZERO, &[OLD, NEW]);
    let attempt = |tried| async move {
        let refusal = io::Error::from_raw_os_error(libc::ECONNREFUSED);
        Err::<(), BoxError>(if tried == address(OLD) { refusal.into() } else { "unknown issuer".into() })
    };
    assert_eq!(network.host.clone().connect(attempt).await.unwrap_err().to_string(), "unknown issuer");
}

#[tokio::test(start_paused = true)]
async fn ip_address_needs_no_lookup() {
    let host = Host::named("[2001:db8::1]");
    let connected = host.clone().connect(|address| async move { Ok(address) }).await;
    assert_eq!(connected.unwrap(), address("2001:db8::1"));
    assert!(host.state.borrow().last_lookup.is_none());
}
