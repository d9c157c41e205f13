//! The barrier of a block: number 0, for all of its threads.

use super::{Flow, Machine, Outcome};
use crate::clock::{Gather, Tid};
use crate::fault::Rule;
use crate::site::Site;

/// What a barrier computes of the predicates passed to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reduction {
    /// Nothing.
    None,
    /// Whether one is.
    Any,
    /// Whether all are.
    All,
}

/// A barrier in one phase.
#[derive(Debug, Default)]
pub(super) struct Barrier {
    waiting: Vec<Tid>,
    /// Everyone's call site, by warp, since a warp must arrive at one.
    sites: [Option<Site>; 32],
    kind: Option<Reduction>,
    trues: usize,
    gather: Gather,
}

impl Barrier {
    pub(super) fn waiting(&self) -> &[Tid] {
        &self.waiting
    }
}

impl Machine {
    /// Waits at the barrier.
    pub(crate) fn arrive(&mut self, reduction: Reduction, predicate: bool) -> Outcome<Flow> {
        let tid = self.current;
        let (site, warp) = (self.me().site, tid % self.launch.threads / 32);
        let (clock, view) = (self.me().clock, self.me().view.clone());
        let barrier = &mut self.own_block().barrier;
        let kind = *barrier.kind.get_or_insert(reduction);
        let other = *barrier.sites[warp as usize].get_or_insert(site);
        barrier.trues += usize::from(predicate);
        barrier.gather.add(tid, clock, &view);
        barrier.waiting.push(tid);
        let first = barrier.waiting[0];
        if other != site {
            let mut fault = self.fault(Rule::Diverged, "a lane of its warp arrived at the barrier elsewhere");
            fault.other = Some((self.name(first), other));
            return Err(fault);
        }
        if kind != reduction {
            return Err(self.fault(Rule::Diverged, format!("it wants {reduction:?}, and others {kind:?}")));
        }
        self.me().state = super::State::Waiting;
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
        let Barrier { waiting, trues, mut gather, .. } = std::mem::take(&mut block.barrier);
        let result = if kind == Reduction::All { trues == waiting.len() } else { trues > 0 };
        let (latest, view) = (gather.align(), gather.finish(threads));
        for tid in waiting {
            // The view includes that of each who waits: nobody learns anything while waiting.
            let thread = &mut self.threads[tid as usize];
            (thread.clock, thread.view) = (latest + 1, view.clone());
            self.wake(tid, result.into());
        }
    }
}
