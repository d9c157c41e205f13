//! The block barrier. Only barrier 0 is emulated, and all of a block's threads take part in it.

use super::{Flow, Machine, Outcome};
use crate::clock::{ReleaseSet, Tid};
use crate::fault::Rule;
use crate::site::Site;

/// How a barrier combines the predicates of its threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reduction {
    /// The barrier returns no result.
    None,
    /// The barrier returns whether any predicate is true.
    Any,
    /// The barrier returns whether all predicates are true.
    All,
}

/// The state of a block's barrier, which is reset each time that the barrier completes.
#[derive(Debug, Default)]
pub(super) struct Barrier {
    waiting: Vec<Tid>,
    /// The call site of each warp. All lanes of a warp must arrive at the same one.
    sites: [Option<Site>; 32],
    kind: Option<Reduction>,
    trues: usize,
    release_set: ReleaseSet,
}

impl Barrier {
    pub(super) fn waiting(&self) -> &[Tid] {
        &self.waiting
    }
}

impl Machine {
    /// Makes the current thread arrive and wait at its block's barrier.
    pub(crate) fn arrive(&mut self, reduction: Reduction, predicate: bool) -> Outcome<Flow> {
        let tid = self.current;
        let (site, warp) = (self.current_thread().site, tid % self.launch.threads / 32);
        let (clock, view) = (self.current_thread().clock, self.current_thread().view.clone());
        let barrier = &mut self.own_block().barrier;
        let kind = *barrier.kind.get_or_insert(reduction);
        let other = *barrier.sites[warp as usize].get_or_insert(site);
        barrier.trues += usize::from(predicate);
        barrier.release_set.add(tid, clock, &view);
        barrier.waiting.push(tid);
        let first = barrier.waiting[0];
        if other != site {
            let mut fault = self.fault(Rule::Diverged, "a lane of its warp arrived at the barrier elsewhere");
            fault.other = Some((self.thread_id(first), other));
            return Err(fault);
        }
        if kind != reduction {
            return Err(self.fault(Rule::Diverged, format!("it wants {reduction:?}, and others {kind:?}")));
        }
        self.current_thread().state = super::State::Waiting;
        self.complete_block();
        Ok(Flow::Wait)
    }

    /// Completes the current block's barrier if all its threads have arrived or exited.
    pub(super) fn complete_block(&mut self) {
        let (threads, block) = (self.launch.threads, self.own_block());
        let Some(kind) = block.barrier.kind.filter(|_| block.barrier.waiting.len() == block.live as usize)
        else {
            return;
        };
        let Barrier { waiting, trues, mut release_set, .. } = std::mem::take(&mut block.barrier);
        let result = if kind == Reduction::All { trues == waiting.len() } else { trues > 0 };
        let (latest, view) = (release_set.align(), release_set.finish(threads));
        for tid in waiting {
            // The view includes that of each who waits: nobody learns anything while waiting.
            let thread = &mut self.threads[tid as usize];
            (thread.clock, thread.view) = (latest + 1, view.clone());
            self.wake(tid, result.into());
        }
    }
}
