//! The communicator for ranks that are threads of one process.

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
    /// Makes the type `!Sync`. If two threads shared one rank, they could both add their words to the same
    /// sum.
    not_sync: PhantomData<Cell<()>>,
}
static_assertions::assert_impl_all!(Threads: Send);
static_assertions::assert_not_impl_any!(Threads: Sync);

/// The state that all ranks of a group share, and the condition variable on which they wait for each other.
#[derive(Debug, Default)]
struct Rendezvous {
    state: Mutex<AllReduceState>,
    state_changed: Condvar,
}

/// The progress of the current all-reduce. First every rank adds its words to the sums, and then every rank
/// reads the sums. The next all-reduce begins only after the last rank has read them.
#[derive(Debug, Default)]
struct AllReduceState {
    sums: Vec<u32>,
    /// The number of ranks that have added their words. It is reset to 0 when the last rank has done so.
    arrived_ranks: usize,
    /// The number of ranks that have yet to read the sums. It is 0 until all ranks have added their words.
    pending_readers: usize,
    /// If a rank has passed a different number of words than the first rank to arrive, this is that number.
    mismatched_len: Option<usize>,
    /// Whether any rank has been dropped, or has called [`Communicator::leave`].
    has_rank_left: bool,
}

impl Threads {
    /// Creates a group of `ranks` connected ranks, in rank order. Give one to each thread.
    #[must_use]
    pub fn group(ranks: usize) -> Vec<Self> {
        let rendezvous = Arc::<Rendezvous>::default();
        let new_rank = |rank| Self {
            place: Place { rank, ranks },
            rendezvous: rendezvous.clone(),
            not_sync: PhantomData,
        };
        (0..ranks).map(new_rank).collect()
    }
}

impl Rendezvous {
    fn lock(&self) -> MutexGuard<'_, AllReduceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `is_ready` returns true. Returns an error instead of waiting if a rank has left.
    fn wait_until<'m>(
        &self,
        mut state: MutexGuard<'m, AllReduceState>,
        is_ready: impl Fn(&AllReduceState) -> bool,
    ) -> Result<MutexGuard<'m, AllReduceState>, Error> {
        while !is_ready(&state) {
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
        let rendezvous = &*self.rendezvous;
        // Wait until slower ranks have read the previous sums. If a rank has left, no further all-reduce can
        // complete, so this returns an error.
        let mut state = rendezvous
            .wait_until(rendezvous.lock(), |state| state.pending_readers == 0 && !state.has_rank_left)?;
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
            rendezvous.state_changed.notify_all();
        } else {
            state = rendezvous.wait_until(state, |state| state.pending_readers > 0)?;
        }
        state.pending_readers -= 1;
        if state.pending_readers == 0 {
            rendezvous.state_changed.notify_all();
        }
        match state.mismatched_len {
            None => {
                words.copy_from_slice(&state.sums);
                Ok(())
            }
            Some(mismatched_len) => {
                let (first_len, ours) = (state.sums.len(), words.len());
                // Report a length that differs from this rank's: the first rank's if it does, and otherwise
                // the recorded one.
                let theirs = if first_len == ours { mismatched_len } else { first_len };
                Err(ShardError::UnequalWords { theirs, ours }.into())
            }
        }
    }

    /// Returns 256 KiB. A sharded call exchanges samples first only if that saves more than this many bytes.
    fn bandwidth_delay(&self) -> usize {
        256 << 10
    }

    /// Makes the other ranks return [`ShardError::Left`] instead of waiting for this rank. Every later
    /// all-reduce of the group returns that error too.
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

    /// Runs `work` on one thread per rank, and returns the results in rank order.
    fn run_on_each_rank<T: Send>(ranks: usize, work: impl Fn(Threads) -> T + Sync) -> Vec<T> {
        thread::scope(|scope| {
            let work = &work;
            let start = |rank| scope.spawn(move || work(rank));
            let ranks: Vec<_> = Threads::group(ranks).into_iter().map(start).collect();
            ranks.into_iter().map(|rank| rank.join().unwrap()).collect()
        })
    }

    #[test]
    fn consecutive_all_reduces_do_not_mix() {
        for ranks in [1, 2, 5] {
            let results = run_on_each_rank(ranks, |communicator| {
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
            assert!(results.into_iter().all(|sums| sums.as_ref() == Ok(&expected)));
        }
    }

    #[test]
    fn dropped_ranks_and_unequal_lengths_are_reported() {
        // Rank 0 is dropped without taking part.
        let after_drop = run_on_each_rank(3, |communicator| match communicator.place().rank {
            0 => Ok(()),
            _ => {
                let first_result = communicator.all_reduce_sum(&mut [1]);
                // A second call must fail too, and must not count as the missing rank of the first.
                assert_eq!(communicator.all_reduce_sum(&mut [1]), first_result);
                first_result
            }
        });
        assert_eq!(after_drop, [Ok(()), Err(ShardError::Left.into()), Err(ShardError::Left.into())]);

        let with_unequal_lengths = run_on_each_rank(2, |communicator| {
            let rank = communicator.place().rank;
            let first_result = communicator.all_reduce_sum(&mut vec![0; 3 + rank]);
            // The mismatch must not affect the next all-reduce.
            communicator.all_reduce_sum(&mut [0]).unwrap();
            first_result
        });
        let unequal_words = |theirs, ours| Err(ShardError::UnequalWords { theirs, ours }.into());
        assert_eq!(with_unequal_lengths, [unequal_words(4, 3), unequal_words(3, 4)]);
    }
}
