use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::*;
use crate::pod::testing::{PodSketch, record_of};

type Answer<'a> = Pin<Box<dyn Future<Output = Result<(), Refusal>> + 'a>>;

fn nothing() -> LookupError {
    LookupError::NotYet(Refusal::NotFound("nothing".into()))
}

/// A lookup that finds nothing until `found` is set.
fn waits<'a>(
    lookups: &'a Lookups,
    share: &'a Arc<Share>,
    is_process: bool,
    found: &'a Cell<bool>,
) -> Answer<'a> {
    let search = || if found.get() { Ok(()) } else { Err(nothing()) };
    Box::pin(lookups.until_found(MAX_WAIT, is_process, share, search))
}

fn poll(answer: &mut Answer<'_>) -> Poll<Result<(), Refusal>> {
    answer.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

fn with_time(test: impl AsyncFnOnce()) {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test());
}

#[test]
fn waiting_lookups_are_limited() {
    with_time(async || {
        let (lookups, found) = (Arc::new(Lookups::default()), Cell::new(false));
        let share = Share::alone();
        for is_process in [false, true] {
            let mut answers: Vec<_> = (0..64).map(|_| waits(&lookups, &share, is_process, &found)).collect();
            assert!(answers.iter_mut().all(|answer| poll(answer).is_pending()));
            let Poll::Ready(Err(refusal)) = poll(&mut waits(&lookups, &share, is_process, &found)) else {
                panic!("one too many waits");
            };
            assert!(refusal.to_string().contains("share of 64 waiting lookups"), "{refusal}");
            // Lookups that do not wait are not limited.
            let once = lookups.until_found(Duration::ZERO, is_process, &share, || Err::<(), _>(nothing()));
            assert!(matches!(once.await, Err(Refusal::NotFound(_))));
            found.set(true);
            assert!(matches!(poll(&mut waits(&lookups, &share, is_process, &found)), Poll::Ready(Ok(()))));
            found.set(false);
            // A lookup that is cancelled makes room for another one.
            answers.pop();
            let mut next = waits(&lookups, &share, is_process, &found);
            assert!(poll(&mut next).is_pending());
            assert!(poll(&mut waits(&lookups, &share, is_process, &found)).is_ready());
            // So does one that is answered.
            found.set(true);
            lookups.clone().wake();
            assert!(next.await.is_ok());
            found.set(false);
            assert!(poll(&mut waits(&lookups, &share, is_process, &found)).is_pending());
        }
    });
}

#[test]
fn publications_repeat_all_lookups_except_those_of_processes() {
    with_time(async || {
        for (is_process, expected) in [(true, 1), (false, 11)] {
            let (lookups, searches) = (Arc::new(Lookups::default()), Cell::new(0));
            let share = Share::alone();
            let search = || {
                searches.set(searches.get() + 1);
                Err::<(), _>(nothing())
            };
            let mut answer: Answer<'_> = Box::pin(lookups.until_found(MAX_WAIT, is_process, &share, search));
            assert!(poll(&mut answer).is_pending());
            for _ in 0..10 {
                lookups.clone().wake();
                assert!(poll(&mut answer).is_pending());
            }
            assert_eq!(searches.get(), expected);
        }
    });
}

#[test]
fn lookup_waits_a_limited_time_for_the_name_of_a_container() {
    with_time(async || {
        let (lookups, share, searches) = (Lookups::default(), Share::alone(), Cell::new(0));
        let search = |unnamed_answers| {
            Ok(FoundPod {
                record: record_of(&PodSketch::new("u1").source_pod(), 1),
                pod: bytes::Bytes::new(),
                container_id: None,
                container_name: None,
                unreported_id: (searches.replace(searches.get() + 1) < unnamed_answers)
                    .then(|| "abc0".into()),
                is_deleted: false,
                is_address_released: false,
                revision: crate::pod::Revision(1),
            })
        };
        assert!(lookups.until_named(MAX_WAIT, &share, || search(1)).await.is_some());
        assert_eq!(searches.get(), 2);
        assert!(lookups.until_named(MAX_WAIT, &share, || search(u32::MAX)).await.is_none());
    });
}
