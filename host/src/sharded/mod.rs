//! One segment on several devices: each has a part of the keys, and all get the same answer.
//!
//! A vocabulary that tensor parallelism has split, or a vector index in shards, has the keys of one segment
//! in several memories. A *rank* is a thread or a process with one of these *shards*. The segment is what the
//! shards make in the order of the ranks; they may have any length, also 0. Each rank makes the request for
//! its own shard, and gets the `k` best items of the whole segment, with their indices in it.
//!
//! ```
//! use cluster_topk::Error;
//! use cluster_topk::prelude::*;
//! use cluster_topk::sharded::{Sharded, Threads};
//!
//! let segment = [3, 9, 4, 9, 5, 9, 2];
//! let shards = [&segment[..3], &segment[3..4], &segment[4..]];
//!
//! let search = |rank: Threads, shard: &[i32]| {
//!     let env = Env::cpu();
//!     let (mut best, mut place) = ([0; 4], [0u32; 4]);
//!     let request = max_keys_and_indices(shard, 4, &mut best, &mut place);
//!     // Once: the ranks find out whether they ask for the same, and how long the shards are.
//!     let sharded = Sharded::agree(rank, &request, &env)?;
//!     // Then for this request and any other that differs in its buffers only.
//!     sharded.run(request, &env)?;
//!     Ok::<_, Error>((best, place))
//! };
//! std::thread::scope(|scope| {
//!     let ranks = Threads::group(shards.len()).into_iter().zip(shards);
//!     let ranks: Vec<_> = ranks.map(|(rank, shard)| scope.spawn(move || search(rank, shard))).collect();
//!     for rank in ranks {
//!         assert_eq!(rank.join().expect("it does not panic")?, ([9, 9, 9, 5], [1, 3, 5, 4]));
//!     }
//!     Ok::<_, Error>(())
//! })?;
//! # Ok::<(), Error>(())
//! ```
//!
//! # Communicators
//!
//! | ranks | communicator | buffers |
//! | --- | --- | --- |
//! | threads of one process | [`Threads`] | in host memory |
//! | anything with an all-reduce, such as MPI | your own [`Communicator`] | in host memory |
//! | GPUs with NCCL | `Nccl`, with the feature `nccl` | in device memory |
//! | GPUs without NCCL | `ThroughHost` of one of the first two, with the feature `gpu` | in device memory |
//!
//! # What is promised
//!
//! Every rank gets the same items in the same order, bit for bit, under every contract but `SortedByIndex`,
//! which is refused. If the contract fixes the items and their order, the result is that of one device for
//! the whole segment. Under other contracts it may differ from that of one device, but not between ranks.
//!
//! # What a request may be
//!
//! One segment or rows, with any key type, direction, pitch and stride. Outputs are keys, indices and values;
//! fills, `nan_order` and an output pitch work, too. Masks, `always_first`, `always_last`,
//! `skip_negative_infinity`, k-th keys, `item_counts`, index offsets, page tables, `raw_indices`, `starts`,
//! `fill_to_pitch` and `SortedByIndex` are refused. So is `Segments::axis`, unless the axis is the last one.
//!
//! `k` and the length are one number each, which the host knows: the other ranks need them. `k` may be above
//! the length of a shard, and of the segment. A whole segment has at most 2^31 − 1 keys.
//!
//! All ranks have the same key type, direction, order of NaNs, contract, payload type, number of segments and
//! `k`. [`Sharded::agree`] checks that before any key is exchanged.
//!
//! # How it works
//!
//! 1. Each rank selects min(`k`, length) items of its shard, into its own columns of a buffer that is 0
//!    elsewhere.
//! 2. An all-reduce adds up the buffers. Now each rank has the candidates of all ranks, a row for each
//!    segment.
//! 3. Each rank selects the `k` best candidates.
//!
//! Both selections are ordinary calls of the engine. Since all ranks but one contribute 0, the sum acts as an
//! all-gather that puts each item where the next selection reads it. It also converts indices in shards to
//! indices in the segment: the first rank adds the other shards' offsets. It moves up to twice the bytes of
//! an all-gather.
//!
//! Where `k` times the number of ranks is large, most candidates cannot win, and the ranks exchange samples
//! first:
//!
//! 1. Each rank selects its items in sorted order, into a buffer of its own.
//! 2. The ranks exchange every n-th selected key, 32 to 63 each. From these samples every rank finds out how
//!    many of each rank's first items can be among the best: together `k`, and at most `k` / 32 more for each
//!    rank.
//! 3. The ranks exchange these items, and each selects the `k` best of them.
//!
//! That is done if it saves more bytes than [`Communicator::bandwidth_delay`] says, except under
//! `PreferLargerIndex`.

mod candidates;
#[cfg(feature = "gpu")]
mod device;
mod host;
mod memory;
#[cfg(feature = "nccl")]
mod nccl;
#[cfg(feature = "gpu")]
mod steps;
mod terms;
mod threads;
#[cfg(feature = "gpu")]
mod workspace;

#[cfg(feature = "gpu")]
pub use device::{DeviceCommunicator, ThroughHost};
pub use memory::ShardMemory;
#[cfg(feature = "nccl")]
pub use nccl::{Nccl, NcclId};
pub use threads::Threads;

use crate::args::Argument;
use crate::call::{Call, Spec};
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::{Error, ShardError};
use crate::key::Key;
use crate::memory::Memory;
use crate::request::Request;
use crate::requirement::Requirements;
use candidates::Candidates;
use memory::{Prepared, Specs};
use terms::Terms;

/// Which of the ranks this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Place {
    /// The number of this rank, from 0 on.
    pub rank: usize,
    /// How many ranks there are.
    pub ranks: usize,
}

/// What connects the ranks.
///
/// Implement it for whatever connects yours; with MPI, `all_reduce_sum` is an `MPI_Allreduce` with `MPI_SUM`
/// over `MPI_UINT32_T`. Return [`ShardError::Communicator`] if that fails.
pub trait Communicator {
    /// Which rank this is.
    fn place(&self) -> Place;

    /// Replaces each word by the sum of that word over all ranks, modulo 2^32. Returns when the sums are
    /// there.
    ///
    /// All ranks call it with the same number of words, and in the same order.
    ///
    /// # Errors
    ///
    /// Any failure of the communication.
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error>;

    /// The bandwidth-delay product in bytes: how much the ranks can add up in the time that one more call of
    /// [`all_reduce_sum`](Self::all_reduce_sum) costs. The value of the first rank counts.
    ///
    /// Calls exchange [samples](self#how-it-works) first if that saves more bytes than this. The default is 1
    /// MiB.
    fn bandwidth_delay(&self) -> usize {
        1 << 20
    }

    /// Called when a call has failed on this rank after it had begun to exchange data. The rank takes part in
    /// no further sum: refuse them, and tell the other ranks if you can. By default nothing happens.
    fn leave(&self) {}
}

impl<C: Communicator + ?Sized> Communicator for &C {
    fn place(&self) -> Place {
        (**self).place()
    }
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        (**self).all_reduce_sum(words)
    }
    fn bandwidth_delay(&self) -> usize {
        (**self).bandwidth_delay()
    }
    fn leave(&self) {
        (**self).leave();
    }
}

/// A request that all ranks make, each for its shard. The [module](self) has an example.
#[derive(Debug)]
pub struct Sharded<C> {
    communicator: C,
    terms: Terms,
    candidates: Candidates,
    /// In a box, so that this type has no interior mutability of its own.
    prepared: Box<Prepared>,
}

impl<C: Communicator> Sharded<C> {
    /// Agrees with the other ranks on a request, and learns the lengths of their shards. Every rank calls
    /// this; it waits for the others.
    ///
    /// Nothing is selected, and no key is exchanged. The request is the one that [`run`](Self::run) will get,
    /// as far as types and numbers go. A communicator that is needed for other requests, too, can be
    /// lent: `Sharded::agree(&communicator, …)`.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`] and, each as an [`Error::Shard`]:
    ///
    /// * [`ShardError::Disagreement`] if another rank asks for something else;
    /// * [`ShardError::Refused`] if another rank has an error of its own;
    /// * [`ShardError::NotOneNumber`] for a `k` or a length that the host does not know, or of which there
    ///   are several;
    /// * [`ShardError::Unsupported`] for a part of the request that sharded calls do not support;
    /// * those of the communicator.
    ///
    /// [`Error::OutOfBounds`] says that the shards together are longer than 2^31 − 1 keys.
    pub fn agree<'i, K, M, S, O, E, R, A, D, B>(
        communicator: C,
        request: &Request<'i, '_, K, M, S, O>,
        env: &Env<E, R, A, D, B>,
    ) -> Result<Self, Error>
    where
        K: Key,
        M: ShardMemory<C, E>,
        S: Argument<'i, M>,
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let place @ Place { rank, ranks } = communicator.place();
        if rank >= ranks {
            return Err(ShardError::NoSuchRank { rank, ranks }.into());
        }
        let spec = Request::<K, M, S, O>::spec(env);
        let (engine, call) = (&env.engine, &request.call);
        // The engine checks the request for the same errors as if it ran.
        let mine = engine.workspace_bytes(call, &spec).and_then(|_| Terms::of(call, &spec));
        let (all, worth) = terms::exchange(&communicator, place, mine)?;
        let candidates = Candidates::of::<K>(rank, &all, worth)?;
        let prepared = candidates
            .fit_outputs(call)
            .and_then(|()| M::prepare(engine, call, &candidates, &Specs::of(&spec, &candidates)));
        let prepared = Box::new(terms::all_ready(&communicator, place, prepared)?);
        Ok(Self { terms: all[rank], communicator, candidates, prepared })
    }

    /// Selects the `k` best items of the whole segments, on every rank. Every rank calls this.
    ///
    /// The request is the one that was agreed on; its buffers may be others. Indices count from the start of
    /// the whole segment, which this rank's part begins at [`first_index`](Self::first_index).
    ///
    /// The CPU engine returns when the results are written, the GPU engine when the work is enqueued on its
    /// stream.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`], [`ShardError::NotAgreed`], and those of the communicator. **Other ranks may
    /// wait for one that has an error.** With [`Threads`] they stop waiting when it drops its
    /// communicator, with `Nccl` at their time limit.
    ///
    /// Arguments and buffers are checked before anything is exchanged. After such an error repeat the call
    /// with right ones, or drop the communicator on every rank. If the communicator or the driver fails
    /// once the exchange has begun, all further calls return [`ShardError::OutOfStep`]: they
    /// would be combined with other calls of the other ranks.
    pub fn run<'i, K, M, S, O, E, R, A, D, B>(
        &self,
        request: Request<'i, '_, K, M, S, O>,
        env: &Env<E, R, A, D, B>,
    ) -> Result<(), Error>
    where
        K: Key,
        M: ShardMemory<C, E>,
        S: Argument<'i, M>,
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let spec = Request::<K, M, S, O>::spec(env);
        let call = request.call;
        self.check(&call, &spec)?;
        let Self { communicator, candidates, prepared, .. } = self;
        let specs = Specs::of(&spec, candidates);
        prepared
            .in_step(communicator, || M::run(communicator, &env.engine, call, candidates, prepared, &specs))
    }

    /// The size of the workspace that [`run`](Self::run) needs, in bytes: 0 except on the GPU engine. Pass it
    /// by [`Request::workspace`].
    ///
    /// It holds the candidates of all ranks, at most the items that all ranks select together, and the
    /// workspace of the selections.
    ///
    /// # Errors
    ///
    /// The same as [`run`](Self::run), except those about the workspace, the buffers' addresses, the driver
    /// or the communicator.
    pub fn workspace_bytes<'i, K, M, S, O, E, R, A, D, B>(
        &self,
        request: &Request<'i, '_, K, M, S, O>,
        env: &Env<E, R, A, D, B>,
    ) -> Result<usize, Error>
    where
        K: Key,
        M: ShardMemory<C, E>,
        S: Argument<'i, M>,
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let spec = Request::<K, M, S, O>::spec(env);
        self.check(&request.call, &spec)?;
        M::workspace_bytes(&env.engine, &request.call, &self.candidates, &Specs::of(&spec, &self.candidates))
    }

    /// Refuses a call that was not agreed on, or whose outputs are too short.
    fn check<K: Key, M: Memory>(&self, call: &Call<'_, '_, K, M>, spec: &Spec) -> Result<(), Error> {
        Terms::of(call, spec)?.must_be(&self.terms)?;
        self.candidates.fit_outputs(call)
    }

    /// The communicator.
    #[must_use]
    pub const fn communicator(&self) -> &C {
        &self.communicator
    }

    /// The index in the whole segment of the first key of this rank's shard.
    #[must_use]
    pub fn first_index(&self) -> usize {
        self.candidates.first()
    }

    /// The keys of a whole segment.
    #[must_use]
    pub fn segment_length(&self) -> usize {
        self.candidates.length()
    }
}
