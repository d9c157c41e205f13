//! `cp.async` copies of 16 bytes.
//!
//! No thread may access a copy's destination until the thread that started the copy waits for it. The copy
//! *lands* (writes its destination) during that wait, and counts as a store by that thread.

use super::{Machine, Outcome, Space};
use crate::fault::{Fault, Place, Rule};
use crate::shadow::AccessKind;
use crate::shared::{COPY_BYTES, Copier};
use std::collections::VecDeque;

/// The copies that a thread has not waited for.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The copies, oldest first.
    copies: VecDeque<Copy>,
    /// The number of groups that the thread has committed.
    groups: u64,
}

#[derive(Debug)]
struct Copy {
    group: u64,
    to: u32,
    bytes: u128,
}

impl Machine {
    /// Emulates `cp.async.cg.shared.global`.
    pub(crate) fn start_copy(&mut self, to: u32, from: u64) -> Outcome<()> {
        let bytes = self.load(Space::Global, from, COPY_BYTES, false)?;
        // It may land at once, so every earlier access must be ordered before its start.
        self.check_access(
            Space::Shared(self.block_of(self.current)),
            to.into(),
            COPY_BYTES,
            AccessKind::Write,
        )?;
        let copier = Copier { by: self.current, site: self.current_thread().site };
        self.own_block().shared.set_copier(to, Some(copier));
        let in_flight = &mut self.current_thread().in_flight;
        in_flight.copies.push_back(Copy { group: in_flight.groups, to, bytes });
        Ok(())
    }

    /// Emulates `cp.async.commit_group`.
    pub(crate) fn commit_copies(&mut self) {
        self.current_thread().in_flight.groups += 1;
    }

    /// Emulates `cp.async.wait_group`, and returns how many copies have landed.
    pub(crate) fn wait_for_copies(&mut self, pending_groups: u32) -> Outcome<usize> {
        let space = Space::Shared(self.block_of(self.current));
        let end = self.current_thread().in_flight.groups.saturating_sub(pending_groups.into());
        let mut landed = 0;
        while let Some(copy) = self.current_thread().in_flight.copies.pop_front_if(|copy| copy.group < end) {
            self.own_block().shared.set_copier(copy.to, None);
            self.store(space, copy.to.into(), COPY_BYTES, copy.bytes)?;
            landed += 1;
        }
        Ok(landed)
    }

    /// Checks that the exiting thread has no copies in flight. No other thread could wait for them, so they
    /// might land in the shared memory of a later block.
    pub(super) fn check_copies_landed(&mut self) -> Outcome<()> {
        let Some(&Copy { to, .. }) = self.current_thread().in_flight.copies.front() else { return Ok(()) };
        let place = Place::Shared { block: self.block_of(self.current), offset: to };
        let mut fault = self.fault_at(Rule::CopyInFlight, place, "it exits, and has not waited for a copy");
        let copier = self.own_block().shared.copier(to, COPY_BYTES);
        fault.other = copier.map(|copier| (self.thread_id(copier.by), copier.site));
        Err(fault)
    }

    /// Returns the fault for an access to `place`, which is the destination of a copy in flight.
    #[cold]
    pub(super) fn copy_not_complete(&self, place: Place, copier: Copier) -> Box<Fault> {
        let mut fault = self.fault_at(Rule::CopyNotComplete, place, "a copy into it has not been waited for");
        fault.other = Some((self.thread_id(copier.by), copier.site));
        fault
    }
}
