//! Release and acquire semantics: how fences and atomic accesses pass a [`View`] from one thread to another.

use super::Machine;
use crate::clock::{ReleaseSet, Tid, View};
use crate::shadow::Scope;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A view that thread `by` has released, and that other threads within `scope` can acquire.
#[derive(Clone, Debug)]
pub(super) struct Release {
    view: Rc<View>,
    by: Tid,
    scope: Scope,
}

/// The release attached to each memory location. A key is a space and an address, where the space is a
/// block's index for shared memory, or [`GLOBAL`].
pub(super) type Released = BTreeMap<(u32, u64), Release>;
/// The space that stands for global memory in a key of [`Released`].
pub(super) const GLOBAL: u32 = u32::MAX;

/// The state of one thread's fences.
#[derive(Debug, Default)]
pub(super) struct Ordering {
    /// The release made by the thread's last fence, which its later relaxed stores publish.
    published: Option<Release>,
    /// The releases that the thread's relaxed loads have read, which its next fence acquires.
    to_acquire: Vec<Release>,
    /// The thread's clock at each of its proxy fences. A fence covers the accesses up to its clock.
    pub(super) proxy_fences: Vec<u32>,
}

impl Machine {
    /// Returns a view of the current thread's accesses so far and of those that it knows. The thread's clock
    /// then advances, so that the view excludes its later accesses.
    pub(super) fn snapshot(&mut self) -> Rc<View> {
        let (tid, threads) = (self.current, self.launch.threads);
        let me = self.current_thread();
        let mut release_set = ReleaseSet::default();
        release_set.add(tid, me.clock, &me.view);
        me.clock += 1;
        release_set.finish(threads)
    }

    pub(super) fn acquire_view(&mut self, view: &Rc<View>) {
        self.acquire_for(self.current, view);
    }

    /// Joins `view` into the view of thread `tid`. Consecutive threads usually perform the same join, so the
    /// last result is cached and shared.
    pub(super) fn acquire_for(&mut self, tid: Tid, view: &Rc<View>) {
        let own = self.threads[tid as usize].view.clone();
        let joined = match &self.joined {
            Some((a, b, joined)) if Rc::ptr_eq(a, &own) && Rc::ptr_eq(b, view) => joined.clone(),
            _ => {
                let joined = View::join(&own, view);
                self.joined = Some((own, view.clone(), joined.clone()));
                joined
            }
        };
        self.threads[tid as usize].view = joined;
    }

    /// Emulates `fence.acq_rel`.
    pub(crate) fn fence(&mut self, scope: Scope) {
        let me = self.current;
        for release in std::mem::take(&mut self.current_thread().order.to_acquire) {
            if self.covers(release.by, me, release.scope.min(scope)) {
                self.acquire_view(&release.view);
            }
        }
        let view = self.snapshot();
        self.current_thread().order.published = Some(Release { view, by: me, scope });
    }

    /// Returns the view that the current thread's last fence released, if that fence had at least cluster
    /// scope.
    pub(super) fn fenced_for_cluster(&mut self) -> Option<Rc<View>> {
        let published = self.current_thread().order.published.as_ref();
        published.filter(|own| own.scope >= Scope::Cluster).map(|own| own.view.clone())
    }

    /// Emulates `fence.proxy.async`.
    pub(crate) fn fence_proxy_async(&mut self) {
        let me = self.current_thread();
        me.order.proxy_fences.push(me.clock);
        me.clock += 1;
    }

    /// Returns whether thread `tid` executed a `fence.proxy.async` after its access at `clock`, and that
    /// fence happens before the current thread's operation.
    pub(super) fn proxy_fenced(&self, tid: Tid, clock: u32) -> bool {
        let fences = &self.threads[tid as usize].order.proxy_fences;
        let at = fences.partition_point(|fence| *fence < clock);
        fences.get(at).is_some_and(|fence| self.accessor().knows(tid, *fence))
    }

    fn covers(&self, a: Tid, b: Tid, scope: Scope) -> bool {
        let (a, b) = (self.block_of(a), self.block_of(b));
        match scope {
            Scope::Block => a == b,
            Scope::Cluster => a / self.launch.cluster_width == b / self.launch.cluster_width,
            Scope::Device => true,
        }
    }

    /// Handles an atomic read of location `key` by the current thread. The location's release is acquired
    /// immediately if `acquires` is set, and otherwise at the thread's next fence.
    pub(super) fn record_atomic_read(&mut self, key: (u32, u64), scope: Scope, acquires: bool) {
        let Some(release) = self.released.get(&key).cloned() else { return };
        if !self.covers(release.by, self.current, release.scope.min(scope)) {
            return;
        }
        if acquires {
            self.acquire_view(&release.view);
        } else {
            self.current_thread().order.to_acquire.push(release);
        }
    }

    /// Updates the release attached to location `key` after an atomic write by the current thread. `reads` is
    /// set for a read-modify-write.
    pub(super) fn record_atomic_write(&mut self, key: (u32, u64), scope: Scope, releases: bool, reads: bool) {
        let published = if releases {
            let view = self.snapshot();
            Some(Release { view, by: self.current, scope })
        } else {
            self.current_thread()
                .order
                .published
                .clone()
                .map(|own| Release { scope: own.scope.min(scope), ..own })
        };
        match (published, reads.then(|| self.released.get(&key).cloned()).flatten()) {
            // A read-modify-write carries on the releases it read from.
            (Some(own), Some(old)) => {
                let view = View::join(&own.view, &old.view);
                let scope = own.scope.min(old.scope);
                self.released.insert(key, Release { view, scope, by: own.by });
            }
            (Some(own), None) => drop(self.released.insert(key, own)),
            (None, Some(_)) => {}
            (None, None) => drop(self.released.remove(&key)),
        }
    }
}
