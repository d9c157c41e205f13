//! The cluster barrier, and the checks on accesses to another block's shared memory.

use super::{BlockState, Flow, Machine, Outcome, State};
use crate::clock::{ReleaseSet, Tid, View};
use crate::fault::{Place, Rule};
use std::rc::Rc;

/// A cluster's barrier.
#[derive(Debug, Default)]
pub(super) struct ClusterBarrier {
    arrived: u32,
    release_set: ReleaseSet,
    /// Who waits for the phase that is being arrived at.
    waiting: Vec<Tid>,
    /// What the last phase released.
    released: Option<Rc<View>>,
    /// The number of the phase that is being arrived at.
    phase: u64,
    exited: u32,
}

impl Machine {
    pub(super) const fn cluster_of(&self, tid: Tid) -> u32 {
        self.block_of(tid) / self.launch.cluster_width
    }

    /// Emulates `barrier.cluster.arrive`, or its `.relaxed` form if `releases` is false.
    pub(crate) fn cluster_arrive(&mut self, releases: bool) -> Outcome<()> {
        let tid = self.current;
        if self.current_thread().cluster_phase.is_some() {
            return Err(self.fault(Rule::BarrierNotReached, "it arrives again before it waits"));
        }
        let (clock, view) = (self.current_thread().clock, self.current_thread().view.clone());
        let fenced = self.fenced_for_cluster();
        self.current_thread().clock += 1;
        let cluster = self.cluster_of(tid);
        let barrier = self.clusters.entry(cluster).or_default();
        if releases {
            barrier.release_set.add(tid, clock, &view);
        } else {
            // What came before its last fence; and that it has started is known even so: an arrival is an
            // event.
            barrier.release_set.add(tid, 0, &fenced.unwrap_or_default());
        }
        barrier.arrived += 1;
        let phase = barrier.phase;
        self.current_thread().cluster_phase = Some(phase);
        self.complete_cluster(cluster);
        Ok(())
    }

    /// Emulates `barrier.cluster.wait`.
    pub(crate) fn cluster_wait(&mut self) -> Outcome<Flow> {
        let tid = self.current;
        let Some(phase) = self.current_thread().cluster_phase else {
            return Err(self.fault(Rule::BarrierNotReached, "it has not arrived"));
        };
        let cluster = self.cluster_of(tid);
        let barrier = self.clusters.entry(cluster).or_default();
        if barrier.phase == phase {
            barrier.waiting.push(tid);
            self.current_thread().state = State::Waiting;
            return Ok(Flow::Wait);
        }
        // Nobody can be two phases behind: the next one cannot complete without this thread.
        if let Some(view) = barrier.released.clone() {
            self.acquire_view(&view);
        }
        self.current_thread().cluster_phase = None;
        Ok(Flow::Go)
    }

    fn complete_cluster(&mut self, cluster: u32) {
        let (threads, width) = (self.launch.threads, self.launch.cluster_width);
        let Some(barrier) = self.clusters.get_mut(&cluster) else { return };
        let wanted = threads * width - barrier.exited;
        if barrier.arrived == 0 || barrier.arrived < wanted {
            return;
        }
        let view = std::mem::take(&mut barrier.release_set).finish(threads);
        barrier.arrived = 0;
        barrier.phase += 1;
        barrier.released = Some(view.clone());
        for tid in std::mem::take(&mut barrier.waiting) {
            self.acquire_for(tid, &view);
            self.threads[tid as usize].cluster_phase = None;
            self.wake(tid, 0);
        }
    }

    /// Records that the current thread has exited, so that the cluster barrier stops waiting for it.
    pub(super) fn exit_cluster(&mut self) -> Outcome<()> {
        let cluster = self.cluster_of(self.current);
        self.clusters.entry(cluster).or_default().exited += 1;
        self.complete_cluster(cluster);
        Ok(())
    }

    /// Returns the threads that are waiting at the barrier of `cluster`.
    pub(super) fn cluster_waiting(&self, cluster: u32) -> &[Tid] {
        self.clusters.get(&cluster).map_or(&[], |barrier| &barrier.waiting)
    }

    /// Returns the grid index of block `rank` in the current thread's cluster.
    pub(crate) fn peer(&mut self, rank: u32) -> Outcome<u32> {
        let width = self.launch.cluster_width;
        if rank >= width {
            return Err(self.fault(Rule::Argument, format!("rank {rank} in a cluster of {width}")));
        }
        Ok(self.cluster_of(self.current) * width + rank)
    }

    /// Checks that the current thread may access the shared memory of `block`, another block in its cluster.
    /// The access is recorded, so that it can be checked again when `block` exits.
    pub(super) fn check_peer_access(&mut self, block: u32, offset: u32) -> Outcome<()> {
        let tid = self.current;
        let (clock, site) = (self.current_thread().clock, self.current_thread().site);
        let place = Place::Shared { block, offset };
        if !self.current_thread().view.knows(block) {
            return Err(self.fault_at(
                Rule::PeerNotStarted,
                place,
                format!("nothing says that block {block} has started"),
            ));
        }
        match &mut self.slots[block as usize] {
            BlockState::Running(peer) => {
                peer.visits.insert(tid, (clock, site));
                Ok(())
            }
            BlockState::Exited => {
                Err(self.fault_at(Rule::PeerExited, place, format!("block {block} has exited")))
            }
            BlockState::NotStarted => {
                Err(self.fault_at(Rule::PeerNotStarted, place, format!("block {block} has not started")))
            }
        }
    }
}
