//! GetPod or ListPods calls, in a closed or an open loop.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use slab::Slab;
use tonic::{Code, Status};

use super::arrivals::Arrivals;
use super::channels::Channels;
use super::outcome::{LoadOutcome, Observer};
use super::target::Target;
use crate::client::{CallEvent, EncodedCall};

/// Time to wait for responses after the end.
const GRACE: Duration = Duration::from_secs(5);

/// When requests start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RequestPace {
    /// Each response starts the next request. Shows cost and throughput. The latencies say nothing about
    /// waiting.
    Closed,
    /// Requests are due at a fixed rate, whatever the server does. Latencies start at the due time.
    Open {
        /// Requests per second.
        rate: f64,
        /// Whether the gaps between requests are random (exponential) instead of even.
        is_poisson: bool,
    },
}

/// Which calls to make.
#[derive(Clone, Debug)]
pub struct RequestPlan {
    /// Calls to make in turn.
    pub calls: Vec<EncodedCall>,
    /// How many connections share the calls.
    pub connections: usize,
    /// Concurrent streams on each connection.
    pub streams: usize,
    /// When each request starts.
    pub pace: RequestPace,
    /// The time before the measurement, whose calls do not count.
    pub warm_up: Duration,
    /// The time of the measurement.
    pub duration: Duration,
}

impl RequestPlan {
    /// A plan with one connection and one stream.
    pub fn new(calls: Vec<EncodedCall>, pace: RequestPace, duration: Duration) -> Self {
        Self { calls, connections: 1, streams: 1, pace, warm_up: duration / 5, duration }
    }
}

/// Makes the calls of a plan.
pub fn request(target: &Target, plan: &RequestPlan) -> anyhow::Result<LoadOutcome> {
    observed_request(target, plan, &mut |_| true)
}

pub(crate) fn observed_request(
    target: &Target,
    plan: &RequestPlan,
    observer: Observer<'_>,
) -> anyhow::Result<LoadOutcome> {
    let mut load = RequestLoop::new(target, plan)?;
    if plan.pace == RequestPace::Closed {
        load.channels.block_on_read()?;
    } else {
        // The default timer slack of 50 µs would add to each latency.
        rustix::thread::set_current_timer_slack(NonZeroU64::new(1))?;
    }
    load.run(observer)
}

struct RequestLoop<'a> {
    target: &'a Target,
    plan: &'a RequestPlan,
    channels: Channels,
    /// Number of open requests on each connection.
    in_flight: Vec<usize>,
    /// Open requests. The key is the tag of the call.
    requests: Slab<OpenRequest>,
    /// Due times of requests that are not sent yet.
    backlog: VecDeque<Instant>,
    next_call: usize,
    next_channel: usize,
    /// The end of the warm-up.
    measure_from: Instant,
    /// `None` during the warm-up.
    outcome: Option<LoadOutcome>,
}

struct OpenRequest {
    due: Instant,
    messages: u32,
}

impl<'a> RequestLoop<'a> {
    fn new(target: &'a Target, plan: &'a RequestPlan) -> anyhow::Result<Self> {
        Ok(Self {
            target,
            plan,
            channels: Channels::connect(target, plan.connections)?,
            in_flight: vec![0; plan.connections],
            requests: Slab::new(),
            backlog: VecDeque::new(),
            next_call: 0,
            next_channel: 0,
            measure_from: Instant::now(),
            outcome: None,
        })
    }

    fn run(mut self, observer: Observer<'_>) -> anyhow::Result<LoadOutcome> {
        // Reading the costs takes a while, which must not delay the first calls.
        if self.plan.warm_up.is_zero() {
            self.outcome = Some(LoadOutcome::start(self.target)?);
        }
        let start = Instant::now();
        self.measure_from = start + self.plan.warm_up;
        let end = self.measure_from + self.plan.duration;
        let mut arrivals = match self.plan.pace {
            RequestPace::Closed => None,
            RequestPace::Open { rate, is_poisson } => Some(Arrivals::new(start, rate, is_poisson)),
        };
        if arrivals.is_none() {
            self.backlog.extend(std::iter::repeat_n(start, self.plan.connections * self.plan.streams));
        }
        let mut ended = Vec::new();
        loop {
            let now = Instant::now();
            if self.outcome.is_none() && now >= self.measure_from {
                self.outcome = Some(LoadOutcome::start(self.target)?);
            }
            let is_stopped = self.outcome.as_ref().is_some_and(|outcome| !observer(outcome));
            // Wait for a slow server: in a closed loop for one response, in an open loop for all that are
            // due.
            let is_complete = || if arrivals.is_none() { self.has_response() } else { self.is_idle() };
            if is_stopped || (now >= end && (is_complete() || now >= end + GRACE)) {
                return self.finish(end);
            }
            let mut timeout = None;
            if let Some(arrivals) = &mut arrivals {
                while arrivals.next <= now && arrivals.next < end {
                    self.backlog.push_back(arrivals.take());
                }
                let last = if now < end { end } else { end + GRACE };
                let wake = if arrivals.next < end { arrivals.next } else { last };
                timeout = Some(wake.saturating_duration_since(now).min(super::STEP));
            }
            self.send_backlog()?;
            for channel in self.channels.wait(timeout)? {
                self.read(channel, &mut ended)?;
                let now = Instant::now();
                for (request, status) in ended.drain(..) {
                    self.record(&request, &status, now);
                    self.in_flight[channel] -= 1;
                    if arrivals.is_none() {
                        self.backlog.push_back(now);
                    }
                }
                self.next_channel = channel;
                self.send_backlog()?;
                self.channels.flush(channel)?;
            }
        }
    }

    fn has_response(&self) -> bool {
        self.outcome.as_ref().is_some_and(|outcome| outcome.answered > 0 || !outcome.failed.is_empty())
    }

    fn is_idle(&self) -> bool {
        self.backlog.is_empty() && self.requests.is_empty()
    }

    /// Sends as many due requests as the connections allow.
    fn send_backlog(&mut self) -> anyhow::Result<()> {
        let mut full_channels = 0;
        let mut unflushed = Vec::new();
        while let Some(due) = self.backlog.front().copied()
            && full_channels < self.channels.len()
        {
            let channel = self.next_channel;
            let tag = self.requests.vacant_key() as u64;
            let call = &self.plan.calls[self.next_call % self.plan.calls.len()];
            if self.in_flight[channel] >= self.plan.streams || !self.channels.start(channel, call, tag) {
                full_channels += 1;
                self.next_channel = (channel + 1) % self.channels.len();
                continue;
            }
            self.requests.insert(OpenRequest { due, messages: 0 });
            self.backlog.pop_front();
            self.in_flight[channel] += 1;
            self.next_call += 1;
            if self.plan.pace != RequestPace::Closed {
                // An open loop spreads its requests over the connections. A closed loop stays on the
                // connection that was just read, whose requests then share a write.
                self.next_channel = (channel + 1) % self.channels.len();
            }
            if unflushed.last() != Some(&channel) {
                unflushed.push(channel);
            }
        }
        for channel in unflushed {
            self.channels.flush(channel)?;
        }
        Ok(())
    }

    /// Reads from a connection. Moves each request that has ended to `ended`, with its status.
    fn read(&mut self, channel: usize, ended: &mut Vec<(OpenRequest, Status)>) -> anyhow::Result<()> {
        let requests = &mut self.requests;
        self.channels.read(channel, &mut |event| match event {
            CallEvent::Message { tag, .. } => requests[tag as usize].messages += 1,
            CallEvent::End { tag, code, message } => {
                ended.push((requests.remove(tag as usize), Status::new(code, message)));
            }
        })
    }

    fn record(&mut self, request: &OpenRequest, status: &Status, now: Instant) {
        let Some(outcome) = &mut self.outcome else { return };
        // A closed loop counts all responses after the warm-up.
        if self.plan.pace != RequestPace::Closed && request.due < self.measure_from {
            return;
        }
        // The response to a unary call is exactly one message.
        let code =
            if status.code() == Code::Ok && request.messages != 1 { Code::Internal } else { status.code() };
        outcome.record(code, status.message(), now.saturating_duration_since(request.due));
    }

    fn finish(self, end: Instant) -> anyhow::Result<LoadOutcome> {
        let mut outcome = self.outcome.context("the load has ended in its warm-up")?.finish()?;
        if self.plan.pace != RequestPace::Closed {
            let now = Instant::now();
            let unfinished = self.requests.iter().map(|(_, request)| request.due).chain(self.backlog);
            for due in unfinished.filter(|due| *due >= self.measure_from && now >= end) {
                outcome.latency.record(now - due);
            }
            // Without the time to wait for the last responses, in which no request was due.
            outcome.elapsed = outcome.elapsed.min(end.saturating_duration_since(self.measure_from));
        }
        Ok(outcome)
    }
}
