//! The request type, which describes one top-k call, and the marker types for its outputs.

use crate::args::Argument;
use crate::call::{Call, EnvSpec, Fill, FillMode};
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::Error;
use crate::key::Key;
use crate::memory::{Memory, Output};
use crate::payload::{Index, Payload, payload_width};
use crate::plan::Plan;
use crate::requirement::Requirements;
use core::marker::PhantomData;

mod eligibility;
mod indices;
mod kth;
mod pitch;
mod row_grid;
mod selection;

pub use indices::WithIndices;
pub use pitch::WithTwoOutputs;
pub use selection::{Selecting, select};

/// A top-k call that is ready to run, with its inputs, outputs and options.
///
/// Create a request with [`select`] or a shorthand such as [`max_keys`](crate::max_keys), and add options
/// with the methods below. A request does nothing until you call [`run`](Self::run). To see what it would do,
/// call [`plan`](Self::plan).
///
/// The inputs are borrowed for `'i` and the outputs for `'o`. The two lifetimes are independent.
#[must_use = "a request does nothing until `.run(&env)`"]
pub struct Request<'i, 'o, K: Key, M: Memory, S, O> {
    pub(crate) call: Call<'i, 'o, K, M>,
    /// `S` carries the compile-time bound on the segment length. `O` is the marker type of the outputs, such
    /// as [`Keys`].
    marker: PhantomData<(S, O)>,
}

/// Marks a request that writes only keys.
#[derive(Clone, Copy, Debug)]
pub struct Keys(());
/// Marks a request that writes only the k-th key of each segment.
#[derive(Clone, Copy, Debug)]
pub struct Kth(());
/// Marks a request that writes keys and payloads of type `V`.
#[derive(Clone, Copy, Debug)]
pub struct Pairs<V>(PhantomData<V>);
/// Marks a request that writes only indices, of type `I`.
#[derive(Clone, Copy, Debug)]
pub struct Indices<I>(PhantomData<I>);
/// Marks a request that writes keys and indices of type `I`.
#[derive(Clone, Copy, Debug)]
pub struct KeysAndIndices<I>(PhantomData<I>);

impl<'i, 'o, K: Key, M: Memory, S: Argument<'i, M>, O> Request<'i, 'o, K, M, S, O> {
    /// Provides scratch memory for the call.
    ///
    /// Pass a buffer of [`workspace_bytes`](Self::workspace_bytes) bytes in the engine's memory, aligned to
    /// 16 bytes. A call that needs no workspace ignores the buffer.
    ///
    /// The workspace is in use until the call's work on the stream has completed, so calls on the same stream
    /// may share one. You do not need to initialise it, and its contents after the call are unspecified.
    #[cfg_attr(feature = "gpu", doc = "```no_run")]
    #[cfg_attr(not(feature = "gpu"), doc = "```ignore")]
    /// use cluster_topk::{Gpu, cudarc::driver::CudaContext, prelude::*};
    ///
    /// let stream = CudaContext::new(0)?.new_stream()?;
    /// let env = Env::gpu(Gpu::on(stream.clone())?); // the default contract sorts the output
    /// let scores = stream.clone_htod(&vec![0.5f32; 8 * 100_000])?;
    /// let mut best = stream.alloc_zeros::<u32>(8 * 5000)?;
    ///
    /// let request = max_indices(Segments::rows(&scores, 8, 100_000), 5000, &mut best);
    /// let bytes = request.workspace_bytes(&env)?.max(1); // a buffer of 0 bytes cannot be allocated
    /// let mut workspace = stream.alloc_zeros::<u8>(bytes)?; // allocate it once, and reuse it for many calls
    /// request.workspace(&mut workspace).run(&env)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn workspace(mut self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        self.call.workspace = Some(bytes.into_view_mut());
        self
    }

    /// Returns the size in bytes of the [workspace](Self::workspace) with which [`run`](Self::run) is
    /// fastest.
    ///
    /// With a smaller workspace the engine falls back to a slower launch if one fits, and returns an error
    /// otherwise. The size is always 0 on the CPU engine, and with [`Env::best_available`], which allocates
    /// its own workspace.
    ///
    /// The size depends only on what the host knows: the number of segments, the upper bounds of `k` and of
    /// the lengths, the key type, the options, the contract, and the engine's limits and tuning table. This
    /// method loads no kernels.
    ///
    /// A smaller batch can need a *larger* workspace, because several thread blocks then work on each
    /// segment. If your batch size varies, query every batch size that you use and allocate the maximum.
    ///
    /// # Which requests use a workspace
    ///
    /// | request | size | works without one |
    /// | --- | --- | --- |
    /// | a few long segments, which the grid backend spreads over the whole GPU | up to 480 KiB for each segment that is processed at the same time | yes, as the [plan](Self::plan) shows. Before sm_90 this can be much slower, because one block may have to read a whole segment |
    /// | long rows in a *divided* launch, which gives longer rows more blocks, with or without lengths and options | up to 227 KiB for every two blocks, plus 8 × max(`k`, 2,048) bytes per block. On an H200, a call without options on one row of 16 Mi keys asks for a few megabytes | yes |
    /// | sorted output of more than 2,048 items from a segment of more than 16,384 keys, or of more than one item in a [portable](crate::gpu::ClusterCaps::PORTABLE) launch | 4 to 24 bytes per item, as explained below | only if the serving kernel runs, which sorts up to 4,096 items itself |
    /// | sorted output from shorter segments, if a separate sort launch is faster | as in the previous row | yes |
    /// | [`mask`](Self::mask), [`always_first`](Self::always_first), [`always_last`](Self::always_last), `skip_negative_infinity`, `by_magnitude`, [`kth_keys`](Self::kth_keys) or its counts, or [`Segments::axis`](crate::Segments::axis) | up to the key size plus 4 bytes per key, and 4 bytes per item. Segments of different lengths all count as the longest one, unless they are ragged | see the next section |
    /// | large interleaved rows, which have a pitch of 1 | a copy of the keys, and 4 bytes per item | yes |
    /// | `SortedByIndex` | 8 bytes per item, and at least 16 more if a segment has more than 16,384 items | see the next section |
    /// | [`keys_pitch`](Self::keys_pitch), `raw_indices`, `item_counts` or `fill_to_pitch` | 4 bytes per item | see the next section |
    ///
    /// A separate sort launch needs 4 bytes per item if one thread block sorts each segment. It uses a grid
    /// of blocks instead if the items do not fit one block, or if there are few segments with more than about
    /// 11,000 items each. The grid needs 16 bytes per item, or 24 for 64-bit keys, plus histograms for each
    /// segment.
    ///
    /// # When options need no workspace
    ///
    /// * With 16-bit or 32-bit keys and `k` up to 4,096, the selection kernel applies the options itself. The
    ///   exceptions are [`tie_counts`](Self::tie_counts), `keys_pitch`, and selection along an axis other
    ///   than the last. The last two points cover such axes.
    /// * With 8-bit keys in rows of up to 256 keys, `by_magnitude` and `SortedByIndex` need no workspace if
    ///   there are no other options and the host knows the length and `k`.
    /// * For a few long rows of 16-bit or 32-bit keys, `by_magnitude`, `kth_keys` and `better_counts` need no
    ///   copy of the keys if there are no other options and at most 2,048 items are sorted. With other
    ///   options such a call may ask for room for a copy, but it also works without.
    /// * With `k` up to 4, a call along an axis or on interleaved rows reads the keys in place. So does one with
    ///   `k` up to 16, if that is faster for its shape and key type. Such a call supports a mask, `by_magnitude`
    ///   and `SortedByIndex`. Only if a few long segments are split among blocks does it need the key size plus
    ///   4 bytes for each item of each block.
    /// * A few segments of up to 512 keys along an axis need no workspace, unless the call uses a mask,
    ///   `always_first`, `always_last`, `skip_negative_infinity`, `kth_keys` or its counts, or `keys_pitch`.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run), except for errors about the workspace, buffer addresses
    /// or the driver.
    pub fn workspace_bytes<E, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<usize, Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let bytes = env.engine.workspace_bytes(&self.call, &Self::spec(env))?;
        // Saturate, because no buffer can be larger than `usize::MAX` anyway.
        Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Runs the request on the engine of `env`, under the contract of `env`.
    ///
    /// Each segment yields min(`k`, length) items, or fewer if a [`mask`](Self::mask) or
    /// [`skip_negative_infinity`](Self::skip_negative_infinity) excludes keys.
    ///
    /// The CPU engine returns after the results have been written. The GPU engine is asynchronous, and
    /// returns as soon as the work is enqueued on its stream.
    ///
    /// # Errors
    ///
    /// Returns an [`Error`] that names the invalid argument, the expected value and the actual value. If
    /// validation fails, no output is written.
    pub fn run<E, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine.run(self.call, &Self::spec(env))
    }

    /// Describes what [`run`](Self::run) would do and why, without running the request.
    ///
    /// Like [`prepare`](Self::prepare), this method may load kernels. The cluster backend loads them to ask
    /// the driver how many clusters can run at once, and [`Env::best_available`] loads them to check that
    /// they are usable.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run), except for errors about the workspace or buffer
    /// addresses.
    pub fn plan<E, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine.plan(&self.call, &Self::spec(env))
    }

    /// Loads the kernels that [`run`](Self::run) needs for this request.
    ///
    /// You must call this before you capture the request into a CUDA graph. Outside a capture it is optional:
    /// without it, the first call that needs a kernel waits for the driver to load the kernel. It has no
    /// effect on the CPU engine.
    ///
    /// The choice of kernels depends on the key type, the number and length of the segments, `k`, the output
    /// order and the workspace. Prepare one request of each kind that you will run, and give it the same
    /// [`workspace`](Self::workspace) as the real call.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`run`](Self::run), except for errors about the workspace or buffer
    /// addresses.
    pub fn prepare<E, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<(), Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        env.engine.prepare(&self.call, &Self::spec(env))
    }

    /// Returns the contract and the backend choice of `env`, without the type parameters of `env`.
    ///
    /// This method also makes a compile-time check, unless `env` is lenient or never uses a GPU. Compilation
    /// fails if, on one of the target architectures, no allowed backend supports the segment length that `S`
    /// declares.
    pub(crate) fn spec<
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    >(
        env: &Env<E, R, A, D, B>,
    ) -> EnvSpec {
        const {
            if E::USES_GPU
                && D::STRICT
                && let Some(why) = crate::env::rejection(A::CAPABILITIES, S::STATIC_MAX, B::STATIC)
            {
                panic!("{}", why);
            }
        };
        EnvSpec { contract: env.contract, backend: env.backend }
    }
}

impl<K: Key, M: Memory, S, O> Request<'_, '_, K, M, S, O> {
    /// Turns off padding, so that the unused part of each output row is left unchanged, as in CUB.
    ///
    /// By default, a row with fewer than `k` items is padded up to `k`. Keys are padded with the worst value
    /// of their type, for example +∞ when selecting the smallest floats, or 0 when selecting the largest
    /// magnitudes. Indices and payloads are padded with all bits set, which is −1 for a signed type and the
    /// maximum for an unsigned one. Use [`fill_with`](Request::fill_with) to choose other padding values.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (mut best, mut indices) = ([0.0f32; 2], [0i32; 2]);
    /// min_keys_and_indices(&[0.1], 2, &mut best, &mut indices).without_fill().run(&Env::cpu())?;
    /// assert_eq!((best, indices), ([0.1, 0.0], [0, 0]));
    /// min_keys_and_indices(&[0.1], 2, &mut best, &mut indices).run(&Env::cpu())?;
    /// assert_eq!((best, indices), ([0.1, f32::INFINITY], [0, -1]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// With padding, each output row needs room for `k` elements. Without padding, it needs room for `k` or
    /// the length of the longest segment, whichever is smaller.
    pub fn without_fill(mut self) -> Self {
        self.call.fill_mode = FillMode::None;
        self
    }
}

impl<K: Key, M: Memory, S> Request<'_, '_, K, M, S, Keys> {
    /// Pads output rows that have fewer than `k` items with `key`, up to the segment's `k`.
    pub fn fill_with(mut self, key: K) -> Self {
        self.call.fill_mode = FillMode::With(Fill::from_key(key));
        self
    }
}

impl<K: Key, M: Memory, S, V: Payload> Request<'_, '_, K, M, S, Pairs<V>> {
    /// Pads output rows that have fewer than `k` items with `key` and `value`, up to the segment's `k`.
    pub fn fill_with(mut self, key: K, value: V) -> Self {
        let mut bytes = [0; 16];
        bytes[..payload_width::<V>()].copy_from_slice(bytemuck::bytes_of(&value));
        self.call.fill_mode = FillMode::With(Fill { value: bytes, ..Fill::from_key(key) });
        self
    }
}

impl<K: Key, M: Memory, S, I: Index> Request<'_, '_, K, M, S, Indices<I>> {
    /// Pads output rows that have fewer than `k` items with `index`, up to the segment's `k`.
    pub fn fill_with(mut self, index: I) -> Self {
        self.call.fill_mode = FillMode::With(Fill { index: index.widen(), ..Fill::from_key(K::zeroed()) });
        self
    }
}

impl<K: Key, M: Memory, S, I: Index> Request<'_, '_, K, M, S, KeysAndIndices<I>> {
    /// Pads output rows that have fewer than `k` items with `key` and `index`, up to the segment's `k`.
    pub fn fill_with(mut self, key: K, index: I) -> Self {
        self.call.fill_mode = FillMode::With(Fill { index: index.widen(), ..Fill::from_key(key) });
        self
    }
}

impl<K: Key, M: Memory, S, O> core::fmt::Debug for Request<'_, '_, K, M, S, O> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Request")
            .field("direction", &self.call.direction)
            .field("key_type", &K::TYPE)
            .field("k", &self.call.k.source)
            .field("output_pitch", &self.call.output_pitch)
            .field("fill", &self.call.fill_mode)
            .finish_non_exhaustive()
    }
}
