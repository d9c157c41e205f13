//! What a thread waits for: barriers, and loads from global memory that depend on one another.
//!
//! A value's *depth* is the number of such loads that it takes, one after the other. A thread goes on while
//! its loads are in flight, until it branches on a value or stores it. At a barrier all threads wait for the
//! deepest.

use crate::instruction::{Memory, Operation};
use crate::profile;
use cluster_topk_emulate::device;
use std::cell::Cell;

/// The path of a thread so far.
#[derive(Default)]
pub(crate) struct Path {
    /// The barriers of its block and of its cluster that it has come to.
    pub(crate) block_barriers: u32,
    pub(crate) cluster_barriers: u32,
    /// The depth that it has waited for.
    pub(crate) loads: u32,
    /// The most bytes that it has had on their way to shared memory at a barrier of its block.
    pub(crate) in_flight: u32,
    depths: Vec<u32>,
    /// The greatest depth among the operands of this instruction, and whether that loads.
    operands: Cell<u32>,
    is_load: bool,
}

impl Path {
    pub(crate) fn new(registers: usize) -> Self {
        Self { depths: vec![0; registers], ..Self::default() }
    }

    /// Before an instruction.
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

    pub(crate) fn read(&self, register: u16) {
        self.operands.set(self.operands.get().max(self.depths[register as usize]));
    }

    /// The depth of what this instruction loads.
    pub(crate) fn of_load(&self) -> u32 {
        self.operands.get() + 1
    }

    pub(crate) fn write(&mut self, register: u16) {
        self.depths[register as usize] = self.operands.get() + u32::from(self.is_load);
    }

    /// After an instruction that was executed.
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

    /// Takes the greatest depth of the threads that have come to this barrier.
    fn meet(&mut self, of_cluster: bool) {
        let (width, nth) = if of_cluster {
            (device::cluster_width(), self.cluster_barriers)
        } else {
            (1, self.block_barriers)
        };
        self.loads = profile::deepest((of_cluster, device::block_index() / width, nth), self.loads);
    }
}
