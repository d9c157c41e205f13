//! [`launch()`], which runs a kernel on the emulator, and the types that configure it.

use crate::fault::{Fault, Rule};
use crate::fiber::{self, Fiber, ThreadInfo};
use crate::machine::{Machine, Outcome, Report, Step};
use crate::memory::Memory;
use crate::schedule::Schedule;
use crate::site::{Site, set_line};
use crate::stack;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::mem::DropGuard;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::rc::Rc;

/// The shape of a launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The number of blocks in the grid, which must be a multiple of `cluster_width`.
    pub blocks: u32,
    /// The number of threads per block, from 1 to 1,024.
    pub threads: u32,
    /// The number of blocks per cluster, from 1 to 16.
    pub cluster_width: u32,
    /// The dynamic shared memory per block in bytes, up to 227 KiB.
    pub shared_bytes: u32,
}

/// A deliberate bug in the device code's synchronisation, which checks that tests would notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Skips the operation at one of the sites in [`Report::sites`].
    Remove(Site),
    /// Gives block scope to the atomic operation at one of the sites in [`Report::scoped`].
    Weaken(Site),
}

/// The scheduling, mutation and limits of a launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The schedule that determines how threads interleave.
    pub schedule: Schedule,
    /// The bug to inject, if any.
    pub mutation: Option<Mutation>,
    /// The launch counts as hung after this many consecutive operations that change nothing.
    pub patience: u64,
    /// The launch faults after this many operations in total.
    pub max_operations: u64,
    /// The maximum number of blocks that run at once, as if other kernels occupied the rest of the GPU. At
    /// least one whole cluster always runs. The scheduler may choose to run fewer blocks than this, until a
    /// thread reads the [clock](crate::device::clock).
    pub resident_blocks: u32,
}

impl Options {
    /// Returns options with the given schedule, no mutation and the default limits.
    #[must_use]
    pub const fn new(schedule: Schedule) -> Self {
        Self {
            schedule,
            mutation: None,
            patience: 4_000_000,
            max_operations: u64::MAX,
            resident_blocks: u32::MAX,
        }
    }
}

impl From<Schedule> for Options {
    fn from(schedule: Schedule) -> Self {
        Self::new(schedule)
    }
}

thread_local! {
    static MACHINE: Cell<*const RefCell<Machine>> = const { Cell::new(ptr::null()) };
}

/// Runs `f` on the state of the launch that is in progress on this CPU thread.
///
/// # Panics
///
/// Panics if no launch is in progress.
#[inline]
pub(crate) fn with<R>(f: impl FnOnce(&mut Machine) -> R) -> R {
    let machine = MACHINE.get();
    assert!(!machine.is_null(), "device code runs outside a launch");
    // SAFETY: `launch` sets the pointer to one of its locals, and clears it before that local is moved.
    let machine = unsafe { &*machine };
    f(&mut machine.borrow_mut())
}

/// Makes `machine` this CPU thread's current launch, until the returned guard is dropped.
fn make_current(machine: &RefCell<Machine>) -> impl Sized + use<> {
    assert!(MACHINE.get().is_null(), "a launch runs within a launch");
    MACHINE.set(machine);
    DropGuard::new((), |()| MACHINE.set(ptr::null()))
}

/// Runs `kernel` once for each thread of the launch, interleaved according to `options`, until all threads
/// have returned.
///
/// After a fault, the unfinished threads are never resumed, and their destructors do not run. `kernel` should
/// therefore do only what device code does. In particular, it must not lend its locals to another CPU thread,
/// as `std::thread::scope` does.
///
/// # Errors
///
/// Returns the first fault. `memory` then holds whatever the launch had written so far.
///
/// # Panics
///
/// Panics if the shape is invalid on a GPU, or if another launch is in progress on this CPU thread.
#[track_caller]
pub fn launch(
    memory: &mut Memory,
    launch: Launch,
    options: impl Into<Options>,
    kernel: impl Fn() + 'static,
) -> Result<Report, Box<Fault>> {
    let Launch { blocks, threads, cluster_width, shared_bytes } = launch;
    assert!((1..=1024).contains(&threads), "{threads} threads in a block");
    assert!((1..=16).contains(&cluster_width), "clusters of {cluster_width}");
    assert!(blocks.is_multiple_of(cluster_width), "{blocks} blocks in clusters of {cluster_width}");
    assert!(shared_bytes <= 227 << 10, "{shared_bytes} bytes of shared memory");
    assert!(
        u64::from(blocks) * u64::from(threads) < 1 << 30,
        "{blocks} blocks are more than can be emulated"
    );

    memory.begin();
    set_line(0);
    let machine = RefCell::new(Machine::new(launch, options.into(), std::mem::take(memory)));
    let current = make_current(&machine);
    let kernel: Rc<dyn Fn()> = Rc::new(move || {
        if let Err(payload) = catch_unwind(AssertUnwindSafe(&kernel)) {
            let text = message(&*payload);
            with(|m| m.fault = m.fault.take().or_else(|| Some(m.fault(Rule::Panic, text))));
        }
    });
    let mut fibers: Vec<Option<Fiber>> = (0..blocks * threads).map(|_| None).collect();
    let result = run(&machine, &mut fibers, &kernel);
    fibers.into_iter().flatten().for_each(fiber::recycle);
    stack::trim_pool();
    drop(current);
    let machine = machine.into_inner();
    *memory = machine.memory;
    result.map(|()| machine.report)
}

fn run(machine: &RefCell<Machine>, fibers: &mut [Option<Fiber>], kernel: &Rc<dyn Fn()>) -> Outcome<()> {
    let Launch { blocks, threads, cluster_width, .. } = machine.borrow().launch;
    loop {
        let step = machine.borrow_mut().next()?;
        match step {
            Step::Done => return Ok(()),
            Step::Start(block) => {
                for index in 0..threads {
                    let who = ThreadInfo { index, block, threads, blocks, cluster_width };
                    fibers[(block * threads + index) as usize] = Some(fiber::new(who, kernel.clone()));
                }
            }
            Step::Run(tid) => {
                let slot = &mut fibers[tid as usize];
                let ended = slot.as_mut().is_some_and(fiber::resume);
                if let Some(fault) = machine.borrow_mut().fault.take() {
                    return Err(fault);
                }
                if ended {
                    slot.take().into_iter().for_each(fiber::recycle);
                    machine.borrow_mut().exit()?;
                }
            }
        }
    }
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("a panic").to_owned()
}
