//! Ranks that are threads of one process.

use super::{Communicator, Place};
use crate::cpu::try_reserve;
use crate::error::{Error, ShardError};
use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// A communicator for ranks that are threads of one process. Each value represents one rank.
///
/// ```
/// use cluster_topk::sharded::{Communicator, Threads};
/// let sums: Vec<u32> = std::thread::scope(|scope| {
///     let start = |rank: Threads| {
///         scope.spawn(move || {
///             let mut words = [1 << rank.place().rank];
///             rank.all_reduce_sum(&mut words).map(|()| words[0])
///         })
///     };
///     let ranks: Vec<_> = Threads::group(3).into_iter().map(start).collect();
///     ranks.into_iter().map(|rank| rank.join().expect("it does not panic")).collect::<Result<_, _>>()
/// })?;
/// assert_eq!(sums, [0b111; 3]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// The ranks wait for each other, so each needs its own thread. They would deadlock on a pool with fewer
/// threads than ranks. You can move a rank to another thread, but you cannot share it between threads. If a
/// rank is dropped, the other ranks get [`ShardError::Left`] instead of waiting for it.
#[derive(Debug)]
pub struct Threads {
    place: Place,
    rendezvous: Arc<Rendezvous>,
    /// Two threads of one rank would add their words to the same sum. This makes the type `!Sync`.
    not_sync: PhantomData<Cell<()>>,
}
static_assertions::assert_impl_all!(Threads: Send);
static_assertions::assert_not_impl_any!(Threads: Sync);

#[derive(Debug, Default)]
struct Rendezvous {
    state: Mutex<AllReduceState>,
    state_changed: Condvar,
}

/// One sum after the other: ranks add their words, then read the result, and only then does the next sum
/// begin.
#[derive(Debug, Default)]
struct AllReduceState {
    sums: Vec<u32>,
    /// Ranks that have added their words.
    arrived_ranks: usize,
    /// Ranks that have yet to read the result; not 0 only when all have added.
    pending_readers: usize,
    /// The number of words of a rank that has another number than the first.
    mismatched_len: Option<usize>,
    /// Whether a rank has been dropped.
    has_rank_left: bool,
}

impl Threads {
    /// Creates a group of `ranks` connected ranks, in rank order. Give one to each thread.
    #[must_use]
    pub fn group(ranks: usize) -> Vec<Self> {
        let meeting = Arc::<Rendezvous>::default();
        let rank =
            |rank| Self { place: Place { rank, ranks }, rendezvous: meeting.clone(), not_sync: PhantomData };
        (0..ranks).map(rank).collect()
    }
}

impl Rendezvous {
    fn lock(&self) -> MutexGuard<'_, AllReduceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `ready` holds; fails if it does not, and a rank is gone.
    fn wait_until<'m>(
        &self,
        mut state: MutexGuard<'m, AllReduceState>,
        ready: impl Fn(&AllReduceState) -> bool,
    ) -> Result<MutexGuard<'m, AllReduceState>, Error> {
        while !ready(&state) {
            if state.has_rank_left {
                return Err(ShardError::Left.into());
            }
            state = self.state_changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        Ok(state)
    }
}

impl Communicator for Threads {
    fn place(&self) -> Place {
        self.place
    }

    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        let meeting = &*self.rendezvous;
        // Slower ranks may still read the sum before. Without all ranks there is no other.
        let mut state =
            meeting.wait_until(meeting.lock(), |state| state.pending_readers == 0 && !state.has_rank_left)?;
        if state.arrived_ranks == 0 {
            state.sums.clear();
            try_reserve(&mut state.sums, words.len())?;
            state.sums.extend_from_slice(words);
            state.mismatched_len = None;
        } else if state.sums.len() == words.len() {
            state.sums.iter_mut().zip(&*words).for_each(|(sum, word)| *sum = sum.wrapping_add(*word));
        } else {
            state.mismatched_len = Some(words.len());
        }
        state.arrived_ranks += 1;
        if state.arrived_ranks == self.place.ranks {
            (state.arrived_ranks, state.pending_readers) = (0, self.place.ranks);
            meeting.state_changed.notify_all();
        } else {
            state = meeting.wait_until(state, |state| state.pending_readers > 0)?;
        }
        state.pending_readers -= 1;
        if state.pending_readers == 0 {
            meeting.state_changed.notify_all();
        }
        match state.mismatched_len {
            None => {
                words.copy_from_slice(&state.sums);
                Ok(())
            }
            Some(other) => {
                let (first, ours) = (state.sums.len(), words.len());
                let theirs = if first == ours { other } else { first };
                Err(ShardError::UnequalWords { theirs, ours }.into())
            }
        }
    }

    /// Returns 256 KiB. Exchanging samples first pays off if it saves more than that.
    fn bandwidth_delay(&self) -> usize {
        256 << 10
    }

    /// Makes the other ranks return [`ShardError::Left`] instead of waiting for this rank.
    fn leave(&self) {
        self.rendezvous.lock().has_rank_left = true;
        self.rendezvous.state_changed.notify_all();
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    /// What each rank answers, by its number.
    fn run_on_each_rank<T: Send>(ranks: usize, work: impl Fn(Threads) -> T + Sync) -> Vec<T> {
        thread::scope(|scope| {
            let work = &work;
            let start = |rank| scope.spawn(move || work(rank));
            let ranks: Vec<_> = Threads::group(ranks).into_iter().map(start).collect();
            ranks.into_iter().map(|rank| rank.join().unwrap()).collect()
        })
    }

    #[test]
    fn sums_follow_each_other() {
        for ranks in [1, 2, 5] {
            let all = run_on_each_rank(ranks, |communicator| {
                let rank = communicator.place().rank as u32;
                let sum = |i| {
                    let mut words = vec![rank + i, u32::MAX, i];
                    communicator.all_reduce_sum(&mut words).map(|()| words)
                };
                (0..200).map(sum).collect::<Result<Vec<_>, _>>()
            });
            let n = ranks as u32;
            let expected = (0..200).map(|i| vec![n * (n - 1) / 2 + n * i, 0u32.wrapping_sub(n), n * i]);
            let expected: Vec<_> = expected.collect();
            assert!(all.into_iter().all(|sums| sums.as_ref() == Ok(&expected)));
        }
    }

    #[test]
    fn ranks_notice_what_others_do() {
        let left = run_on_each_rank(3, |communicator| match communicator.place().rank {
            0 => Ok(()),
            _ => {
                let first = communicator.all_reduce_sum(&mut [1]);
                // Another call does not complete the sum that has failed.
                assert_eq!(communicator.all_reduce_sum(&mut [1]), first);
                first
            }
        });
        assert_eq!(left, [Ok(()), Err(ShardError::Left.into()), Err(ShardError::Left.into())]);

        let unequal = run_on_each_rank(2, |communicator| {
            let rank = communicator.place().rank;
            let first = communicator.all_reduce_sum(&mut vec![0; 3 + rank]);
            // The next sum is a new one.
            communicator.all_reduce_sum(&mut [0]).unwrap();
            first
        });
        let refused = |theirs, ours| Err(ShardError::UnequalWords { theirs, ours }.into());
        assert_eq!(unequal, [refused(4, 3), refused(3, 4)]);
    }
}
