//! What a reporter such as `anyhow` prints for the error of a call.

use std::error::Error;
use std::{io, iter};

use tenure_client::{Blocked, ConsumeError, LockError, OnceError};

/// It has the bounds of `anyhow::Error::new`.
fn report(error: &(impl Error + Send + Sync + 'static)) -> Vec<String> {
    let first: &dyn Error = error;
    iter::successors(Some(first), |error| (*error).source()).map(ToString::to_string).collect()
}

#[test]
fn a_report_has_the_actions_error() {
    let failed = "the action failed, and may run again";
    let once = || OnceError::<(), _>::Action(io::Error::other("no mailbox"));
    assert_eq!(report(&once()), [failed]);
    assert_eq!(report(&once().with_source()), [failed, "no mailbox"]);
    assert!(once().with_source().source().unwrap().is::<io::Error>());
    assert_eq!(report(&ConsumeError::Action("no stock").with_source()), [failed, "no stock"]);

    let boxed: Box<dyn Error + Send + Sync> = "no disk".into();
    let block = LockError::Action(boxed).with_source();
    assert_eq!(report(&block), ["the block of the lock failed", "no disk"]);
}

#[test]
fn any_other_error_is_reported_as_without_it() {
    let once = || OnceError::<(), io::Error>::Receipt(Blocked::Unknown);
    assert_eq!(report(&once()).len(), 2);
    assert_eq!(report(&once().with_source()), report(&once()));
    let consume = || ConsumeError::<io::Error>::Receipt(Blocked::Unfinished);
    assert_eq!(report(&consume().with_source()), report(&consume()));
    let lock = || LockError::<io::Error>::Completed;
    assert_eq!(report(&lock().with_source()), report(&lock()));
}
