//! Distributed top-k over rows that are sharded across GPUs, processes or threads.
//!
//! Use this module for a vocabulary that is split by tensor parallelism, or for a sharded vector index. Each
//! *rank* is a thread or process that holds one *shard* of every segment. The whole segment is the
//! concatenation of the shards in rank order. Shards may have any length, including 0.
//!
//! Each rank builds a request for its own shard. Every rank then receives the best `k` items of the whole
//! segment, with global indices.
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
//!     let (mut best, mut indices) = ([0; 4], [0u32; 4]);
//!     let request = max_keys_and_indices(shard, 4, &mut best, &mut indices);
//!     // Once: check that all ranks make the same request, and exchange the shard lengths.
//!     let sharded = Sharded::agree(rank, &request, &env)?;
//!     // Then run this request, or any other that differs only in its buffers.
//!     sharded.run(request, &env)?;
//!     Ok::<_, Error>((best, indices))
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
//! | threads of one process | [`Threads`] | host memory |
//! | anything that has an all-reduce, such as MPI | your own implementation of [`Communicator`] | host memory |
//! | GPUs with NCCL | `Nccl`, with the `nccl` feature | device memory |
//! | GPUs without NCCL | `ThroughHost` around a host communicator, with the `gpu` feature | device memory |
//!
//! # Guarantees
//!
//! All ranks receive bit-identical results in the same order, under every supported contract. If the contract
//! fully determines the items and their order, the result also equals that of an unsharded call. Under weaker
//! contracts it may differ from an unsharded call.
//!
//! # Supported requests
//!
//! The input is a single segment or a batch of rows, with any key type, direction, pitch and stride. The
//! outputs can be keys, indices and payloads. Padding values, `nan_order` and an output pitch are also
//! supported.
//!
//! The following are rejected: masks, `always_first`, `always_last`, `skip_negative_infinity`,
//! `by_magnitude`, k-th keys and their counts, `item_counts`, index offsets, page tables, `raw_indices`,
//! `starts`, `ends`, `next_n`, `fill_to_pitch`, `SortedByIndex`, and `Segments::axis` with any axis but the
//! last.
//!
//! `k` and the shard length must each be a scalar that the host knows, because the other ranks need them. `k`
//! may exceed the length of a shard, or of the whole segment. The whole segment may have at most 2^31 − 1
//! keys.
//!
//! All ranks must pass the same key type, direction, NaN order, contract, payload type, number of segments
//! and `k`. [`Sharded::agree`] checks this before any keys are exchanged.
//!
//! # How it works
//!
//! 1. Each rank selects the best min(`k`, length) items of its shard. It writes them to its own columns of a
//!    zero-filled buffer.
//! 2. An all-reduce sums the buffers, after which every rank has the candidates of all ranks, in one row per
//!    segment.
//! 3. Each rank selects the best `k` of these candidates.
//!
//! Both selections are ordinary calls of the engine. Each item is written by only one rank, so the all-reduce
//! acts as an all-gather that delivers the items in the layout that step 3 needs. The sum also converts local
//! indices to global ones, because the first rank writes each other shard's offset where that shard's indices
//! go. In exchange, an all-reduce transfers up to twice as many bytes as an all-gather.
//!
//! If `k` times the number of ranks is large, most candidates cannot be in the final result. The ranks then
//! reduce the traffic by exchanging samples first:
//!
//! 1. Each rank selects its best items in sorted order, into a private buffer.
//! 2. The ranks exchange every n-th selected key, which is 32 to 63 keys per rank. From these samples, every
//!    rank computes how many of each rank's leading items could be in the result. That is `k` items in total,
//!    plus at most `k` / 32 per rank.
//! 3. The ranks exchange only those items, and each rank selects the best `k` of them.
//!
//! Samples are exchanged if that saves more bytes than [`Communicator::bandwidth_delay`], and never with
//! `PreferLargerIndex`.

// `terms` checks that the ranks agree, and `candidates` lays out the buffer that they exchange. `memory`
// defines the steps that depend on the kind of memory, and `host` and `device` implement them. `device`
// leaves the launches to `device_steps`, and the division of the workspace to `workspace`. `threads` and
// `nccl` are the communicators.
mod candidates;
#[cfg(feature = "gpu")]
mod device;
#[cfg(feature = "gpu")]
mod device_steps;
mod host;
mod memory;
#[cfg(feature = "nccl")]
mod nccl;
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
use crate::call::{Call, EnvSpec};
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::{Error, ShardError};
use crate::key::Key;
use crate::memory::Memory;
use crate::request::Request;
use crate::requirement::Requirements;
use candidates::CandidateLayout;
use memory::{ShardSpecs, ShardState};
use terms::ShardTerms;

/// The position of a rank in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Place {
    /// The index of this rank, starting at 0.
    pub rank: usize,
    /// The total number of ranks (the world size).
    pub ranks: usize,
}

/// A connection between ranks that provides an all-reduce.
///
/// Implement this trait to use your own transport. With MPI, for example, `all_reduce_sum` is an
/// `MPI_Allreduce` with `MPI_SUM` over `MPI_UINT32_T`. Report failures as [`ShardError::Communicator`].
pub trait Communicator {
    /// Returns the index of this rank and the number of ranks.
    fn place(&self) -> Place;

    /// Replaces each element of `words` with its sum over all ranks, modulo 2^32.
    ///
    /// The method blocks until the sums are available. All ranks make the same sequence of calls, with the
    /// same number of words.
    ///
    /// # Errors
    ///
    /// Returns an error if the communication fails.
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error>;

    /// Returns the bandwidth-delay product in bytes. The default is 1 MiB.
    ///
    /// This is the amount of data that could be reduced in the time that one extra call of
    /// [`all_reduce_sum`](Self::all_reduce_sum) takes. A sharded call exchanges [samples](self#how-it-works)
    /// first if that saves more than this many bytes. Only the value of the first rank is used.
    fn bandwidth_delay(&self) -> usize {
        1 << 20
    }

    /// Notifies the communicator that a call has failed on this rank after it began to exchange data.
    ///
    /// The rank will not take part in any further all-reduce. An implementation should reject further calls,
    /// and notify the other ranks if it can. The default implementation does nothing.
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

/// A sharded top-k call that all ranks have agreed on, and that they can run repeatedly.
///
/// See the [module documentation](self) for an example.
#[derive(Debug)]
pub struct Sharded<C> {
    communicator: C,
    /// The parameters of this rank's request. Every later request must match them.
    terms: ShardTerms,
    layout: CandidateLayout,
    /// What `agree` has prepared for the later calls, and whether one of them has failed during an exchange.
    /// It is boxed, so that this type does not directly contain an atomic (interior mutability).
    state: Box<ShardState>,
}

impl<C: Communicator> Sharded<C> {
    /// Checks that all ranks make the same request, and exchanges the lengths of their shards.
    ///
    /// This is a collective call: every rank must make it, and it blocks until all ranks have. It selects
    /// nothing and exchanges no keys.
    ///
    /// `request` must have the same types and sizes as the requests that you will pass to [`run`](Self::run).
    /// To use one communicator for several different requests, pass it by reference:
    /// `Sharded::agree(&communicator, …)`.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Request::run`], and [`Error::OutOfBounds`] if the shards have more than 2^31 −
    /// 1 keys in total. It can also return an [`Error::Shard`] that contains:
    ///
    /// * [`ShardError::NoSuchRank`] if the communicator's rank is not less than its number of ranks.
    /// * [`ShardError::Disagreement`] if another rank makes a different request.
    /// * [`ShardError::Refused`] if the request of another rank is invalid.
    /// * [`ShardError::NotOneNumber`] if `k` or the length is not a scalar that the host knows.
    /// * [`ShardError::Unsupported`] if the request uses an option that sharded calls do not support.
    /// * An error of the communicator.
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
        // `workspace_bytes` is called only to validate the request, as running it would. An error is not
        // returned yet, because the other ranks are waiting for this one to take part in the exchange.
        let local_terms =
            engine.workspace_bytes(call, &spec).and_then(|_| ShardTerms::from_call(call, &spec));
        let (all_terms, bandwidth_delay) = terms::exchange_terms(&communicator, place, local_terms)?;
        let layout = CandidateLayout::new::<K>(rank, &all_terms, bandwidth_delay)?;
        let prepared = layout
            .check_output_lengths(call)
            .and_then(|()| M::prepare(engine, call, &layout, &ShardSpecs::new(&spec, &layout)));
        let state = Box::new(terms::check_all_ranks_ready(&communicator, place, prepared)?);
        Ok(Self { terms: all_terms[rank], communicator, layout, state })
    }

    /// Selects the best `k` items of each whole segment, and writes them on every rank.
    ///
    /// Every rank must call this method. The request must match the one that was agreed on, but may use
    /// different buffers. Output indices are relative to the whole segment, in which this rank's shard starts
    /// at [`first_index`](Self::first_index).
    ///
    /// The CPU engine returns after the results have been written. The GPU engine returns as soon as the work
    /// is enqueued on its stream.
    ///
    /// # Errors
    ///
    /// Returns [`ShardError::NotAgreed`], an error of [`Request::run`], or an error of the communicator.
    ///
    /// **If one rank fails, the other ranks may keep waiting for it.** With [`Threads`], they stop waiting
    /// when the failed rank drops its communicator. With `Nccl`, they stop at their time limit, if they have
    /// one.
    ///
    /// Arguments and buffers are checked before any data is exchanged. After a failed check, either repeat
    /// the call with valid arguments, or drop the communicator on every rank.
    ///
    /// If the communicator or the driver fails after the exchange has begun, all later calls return
    /// [`ShardError::OutOfStep`]. Otherwise they could be matched with the wrong calls on the other ranks.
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
        self.check_call(&call, &spec)?;
        let Self { communicator, layout, state, .. } = self;
        let specs = ShardSpecs::new(&spec, layout);
        state.run_if_in_step(communicator, || M::run(communicator, &env.engine, call, layout, state, &specs))
    }

    /// Returns the size in bytes of the workspace that [`run`](Self::run) needs.
    ///
    /// Only the GPU engine needs one. Pass it with [`Request::workspace`]. It holds the scratch memory of the
    /// selections, any samples, and the items that the ranks select from their shards, which are at most `k`
    /// per rank and segment.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run), except for errors about the workspace, buffer
    /// addresses, the driver or the communicator.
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
        self.check_call(&request.call, &spec)?;
        M::workspace_bytes(&env.engine, &request.call, &self.layout, &ShardSpecs::new(&spec, &self.layout))
    }

    /// Rejects a call that differs from the agreed one, or whose outputs are too short.
    fn check_call<K: Key, M: Memory>(&self, call: &Call<'_, '_, K, M>, spec: &EnvSpec) -> Result<(), Error> {
        ShardTerms::from_call(call, spec)?.check_matches(&self.terms)?;
        self.layout.check_output_lengths(call)
    }

    /// Returns the communicator.
    #[must_use]
    pub const fn communicator(&self) -> &C {
        &self.communicator
    }

    /// Returns the global index of the first key in this rank's shard.
    #[must_use]
    pub fn first_index(&self) -> usize {
        self.layout.first_index()
    }

    /// Returns the length of a whole segment, which is the sum of the shard lengths.
    #[must_use]
    pub fn segment_length(&self) -> usize {
        self.layout.segment_length()
    }
}
