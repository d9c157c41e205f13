//! Measures a thread's critical path for the profiler: the barriers that it waits at, and its longest chain
//! of dependent loads from global memory.
//!
//! A value's *depth* is the length of the chain of dependent loads that produced it. A thread continues while
//! its loads are in flight, and waits for a value only when it branches on it or stores it. At a barrier,
//! every thread takes on the maximum depth of all threads there.

use crate::instruction::{Memory, Operation};
use crate::profile;
use cluster_topk_emulate::device;
use std::cell::Cell;

/// The critical path of one thread so far.
#[derive(Default)]
pub(crate) struct CriticalPath {
    /// The number of block barriers that the thread has reached.
    pub(crate) block_barriers: u32,
    /// The number of cluster barriers that the thread has reached.
    pub(crate) cluster_barriers: u32,
    /// The maximum depth of any value that the thread has waited for.
    pub(crate) loads: u32,
    /// The maximum number of bytes that the thread's `cp.async` copies had in flight at a block barrier.
    pub(crate) in_flight: u32,
    /// The depth of each register's value.
    depths: Vec<u32>,
    /// The maximum depth among the current instruction's operands.
    operands: Cell<u32>,
    is_load: bool,
}

impl CriticalPath {
    pub(crate) fn new(registers: usize) -> Self {
        Self { depths: vec![0; registers], ..Self::default() }
    }

    /// Called before each instruction. `guard` is its predicate register, and `in_flight` is the number of
    /// bytes that the thread's `cp.async` copies have in flight.
    pub(crate) fn begin(&mut self, operation: &Operation, guard: u16, in_flight: u32) {
        self.loads = self.loads.max(self.depths[guard as usize]);
        self.operands.set(self.loads);
        self.is_load = matches!(
            operation,
            Operation::Load(Memory::Global, ..)
                | Operation::LoadRelaxed(..)
                | Operation::AtomicAdd(Memory::Global, ..)
                | Operation::BulkCopy(..)
        );
        match operation {
            Operation::BlockSync | Operation::BlockAny(..) | Operation::BlockAll(..) => {
                self.block_barriers += 1;
                self.in_flight = self.in_flight.max(in_flight);
                self.meet(false);
            }
            Operation::ClusterArrive | Operation::ClusterArriveRelaxed => {
                self.cluster_barriers += 1;
                self.meet(true);
            }
            _ => {}
        }
    }

    /// Records that the current instruction reads `register`.
    pub(crate) fn read(&self, register: u16) {
        self.operands.set(self.operands.get().max(self.depths[register as usize]));
    }

    /// Returns the depth of the value that the current instruction loads.
    pub(crate) fn load_depth(&self) -> u32 {
        self.operands.get() + 1
    }

    /// Records that the current instruction writes `register`.
    pub(crate) fn write(&mut self, register: u16) {
        self.depths[register as usize] = self.operands.get() + u32::from(self.is_load);
    }

    /// Called after each instruction that its guard did not skip.
    pub(crate) fn end(&mut self, operation: &Operation) {
        match operation {
            Operation::BlockSync | Operation::BlockAny(..) | Operation::BlockAll(..) => self.meet(false),
            Operation::ClusterWait => self.meet(true),
            Operation::Store(..) | Operation::AtomicAdd(..) | Operation::BranchTable(..) => {
                self.loads = self.operands.get()
            }
            Operation::BulkCopy(..) => self.loads = self.operands.get() + 1,
            _ => {}
        }
    }

    /// Raises this thread's depth to the maximum among the threads that have reached the current barrier.
    fn meet(&mut self, is_cluster_barrier: bool) {
        let (width, barrier_number) = if is_cluster_barrier {
            (device::cluster_width(), self.cluster_barriers)
        } else {
            (1, self.block_barriers)
        };
        self.loads = profile::max_depth_at(
            (is_cluster_barrier, device::block_index() / width, barrier_number),
            self.loads,
        );
    }
}
