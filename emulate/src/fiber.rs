//! Fibers (stackful coroutines). Each GPU thread is a fiber, and all fibers run on the CPU thread that
//! started the launch.

use crate::stack;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, Yielder};
use std::cell::Cell;
use std::ptr;
use std::rc::Rc;

pub(crate) type Fiber = Coroutine<(), (), (), DefaultStack>;

/// A thread's indices and the launch's dimensions. Device code can read them without involving the scheduler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ThreadInfo {
    pub(crate) index: u32,
    pub(crate) block: u32,
    pub(crate) threads: u32,
    pub(crate) blocks: u32,
    pub(crate) cluster_width: u32,
}

thread_local! {
    static YIELDER: Cell<*const Yielder<(), ()>> = const { Cell::new(ptr::null()) };
    static WHO: Cell<Option<ThreadInfo>> = const { Cell::new(None) };
}

/// Returns the indices of the running GPU thread, or `None` outside a fiber.
pub(crate) fn thread_info() -> Option<ThreadInfo> {
    WHO.get()
}

/// Creates a fiber that runs `body` when it is first resumed.
pub(crate) fn new(who: ThreadInfo, body: Rc<dyn Fn()>) -> Fiber {
    Coroutine::with_stack(stack::take(), move |yielder, ()| {
        YIELDER.set(yielder);
        WHO.set(Some(who));
        body();
    })
}

/// Suspends the running fiber, and returns when the scheduler resumes it.
pub(crate) fn suspend() {
    let (yielder, who) = (YIELDER.get(), WHO.get());
    assert!(!yielder.is_null(), "only a fiber can be suspended");
    // SAFETY: a fiber sets the pointer when it starts and after each suspension, so the pointer is to the
    // running fiber's yielder, which lives as long as that fiber.
    unsafe { &*yielder }.suspend(());
    YIELDER.set(yielder);
    WHO.set(who);
}

/// Runs a fiber until it suspends itself or ends, and returns whether it has ended.
pub(crate) fn resume(fiber: &mut Fiber) -> bool {
    let ended = fiber.resume(()).as_return().is_some();
    YIELDER.set(ptr::null());
    WHO.set(None);
    ended
}

/// Returns a fiber's stack to the pool.
///
/// The locals of an unfinished fiber are leaked instead of dropped. Their destructors are device code, and
/// unwinding thousands of fibers would take longer than the launch.
pub(crate) fn recycle(mut fiber: Fiber) {
    if !fiber.started() {
        // This drops the body.
        fiber.force_unwind();
    } else if !fiber.done() {
        // SAFETY: nothing outside the fiber points into its stack. A kernel borrows nothing from outside, and
        // `launch` forbids it to lend its locals to other CPU threads. The operations that suspend a fiber
        // hold no borrow while it is suspended.
        unsafe { fiber.force_reset() }
    }
    stack::give_back(fiber.into_stack());
}
