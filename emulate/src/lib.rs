//! Emulates a GPU's threads, memories and barriers on the CPU, with a seeded scheduler and strict checks.
//!
//! Device code that uses the operations in [`device`] runs here without a GPU. On a GPU, an uninitialised
//! read, a race or a missing fence only occasionally gives a wrong result. Here it stops the launch with a
//! report of where it happened.
//!
//! ```
//! use cluster_topk_emulate::{Launch, Memory, Mode, Rule, Schedule, Use, device, launch};
//! use std::assert_matches;
//!
//! // Thread 0 writes what all others read. There should be a barrier in between.
//! let kernel = || {
//!     if device::thread_index() == 0 {
//!         device::store(device::own_shared(), 0, 4, 7);
//!     }
//!     device::load(device::own_shared(), 0, 4);
//! };
//! let shape = Launch { blocks: 1, threads: 64, cluster_width: 1, shared_bytes: 16 };
//! let schedule = Schedule { mode: Mode::Random, seed: 1 };
//! let fault = launch(&mut Memory::new(), shape, schedule, kernel).unwrap_err();
//! assert_matches!(fault.rule, Rule::Race | Rule::Uninitialised);
//! println!("{fault}");
//! ```
//!
//! # How it works
//!
//! Each GPU thread is a fiber, and all fibers of a launch run on the CPU thread that calls [`launch()`]. The
//! scheduler may switch fibers at any memory operation. At a barrier or a warp operation, a fiber is
//! suspended until the other threads have arrived. The mode and the seed of a [`Schedule`] determine all of
//! the scheduler's choices, so the same schedule reproduces the same interleaving.
//!
//! # What is checked
//!
//! [`Rule`] lists the checks. Races are detected with the happens-before relation, so they need not actually
//! occur: two conflicting accesses race if no chain of barriers, fences and atomic operations orders them,
//! whichever ran first. The interleaving affects only which code runs, and the results of atomic operations.
//!
//! * Memory operations take effect in the order in which they execute. The emulator never returns the stale
//!   values that a weaker memory model allows, but it reports the missing ordering that would allow them.
//! * A warp's votes, shuffles and reductions do not order memory accesses, but [`device::warp_sync`] does.
//! * A thread that has exited counts as having arrived at the block and cluster barriers, but releases
//!   nothing.
//! * The blocks of a cluster start at different times. An access to another block's shared memory must be
//!   ordered after that block's start, and before the exit of at least one of its threads.
//! * A bulk copy writes its destination some time after it is issued, in pieces and in any order.
//! * A `cp.async` writes its destination when its thread waits for it. Until then no thread may access the
//!   destination, and the thread may not exit.
//!
//! # What is not emulated
//!
//! The emulator does not model timing, `nanosleep` or textures, and lanes diverge only as the scheduler
//! interleaves them. Device code that is compiled for the CPU cannot reveal bugs in the GPU compiler; for
//! those, the crate `cluster-topk-emulated-ptx` runs the compiled PTX. Miri cannot run the emulator, because
//! fibers switch stacks with assembly code.
//!
//! # Mutations
//!
//! A [`Report`] lists the synchronising operations that a launch executed, and a [`Mutation`] removes or
//! weakens one of them. If the tests still pass, either they check too little or the operation is
//! unnecessary.

mod clock;
pub mod device;
mod fault;
mod fiber;
mod launch;
mod machine;
mod memory;
mod operation;
mod schedule;
mod shadow;
mod shared;
mod site;
mod stack;

pub use fault::{Fault, Place, Rule, ThreadId};
pub use launch::{Launch, Mutation, Options, launch};
pub use machine::Report;
pub use memory::{Buffer, Memory, Use};
pub use schedule::{Mode, Schedule};
pub use shadow::Scope;
pub use site::{Op, Site, line, set_line};
