//! The wrappers through which device operations call the [`Machine`]. They suspend the calling fiber when it
//! must yield or wait, and when it faults.

use crate::fiber;
use crate::launch::with;
use crate::machine::{Flow, Machine, Outcome};
use crate::site::{Op, Site};

/// Returns whether the thread is unwinding. Destructors are device code, but must then not wait or access
/// memory.
fn unwinding() -> bool {
    std::thread::panicking()
}

/// Stops the launch with `fault`. The calling fiber is never resumed.
#[cold]
fn stop(fault: Box<crate::Fault>) -> ! {
    with(|m| m.fault = Some(fault));
    loop {
        fiber::suspend();
    }
}

/// Runs an operation that never waits for other threads. The scheduler may switch to other threads first.
#[track_caller]
#[inline]
pub(crate) fn step<R: Default>(op: Op, f: impl FnOnce(&mut Machine) -> Outcome<R>) -> R {
    let site = Site::here(op);
    if unwinding() {
        return R::default();
    }
    let done = with(|m| if m.begin(site) { Err(f) } else { Ok(f(m)) });
    let outcome = match done {
        Ok(outcome) => outcome,
        Err(f) => {
            fiber::suspend();
            with(f)
        }
    };
    match outcome {
        Ok(result) => result,
        Err(fault) => stop(fault),
    }
}

/// Runs a synchronising operation like [`step`]. If a mutation removes the operation, this returns the
/// default value instead.
#[track_caller]
#[inline]
pub(crate) fn order<R: Default>(op: Op, f: impl FnOnce(&mut Machine) -> Outcome<R>) -> R {
    let site = Site::here(op);
    step(op, |m| if m.removed(site) { Ok(R::default()) } else { f(m) })
}

/// Runs an operation that may wait for other threads, and returns its result.
#[track_caller]
#[inline]
pub(crate) fn rendezvous(op: Op, f: impl FnOnce(&mut Machine) -> Outcome<Flow>) -> u64 {
    let site = Site::here(op);
    let waits = step(op, |m| {
        if op.orders() && m.removed(site) {
            m.current_thread().result = 1;
            return Ok(false);
        }
        Ok(f(m)? == Flow::Wait)
    });
    if unwinding() {
        return 0;
    }
    if waits {
        fiber::suspend();
    }
    with(|m| m.current_thread().result)
}
