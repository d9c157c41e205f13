//! One request, from the entry point to the engine.

use crate::args::Argument;
use crate::call::{Call, Fill, Filling, Spec};
use crate::env::{BackendChoice, Engine, Env, Strictness, TargetArchitectures};
use crate::error::Error;
use crate::key::Key;
use crate::memory::{Memory, Output};
use crate::payload::{Index, Payload, payload_width};
use crate::plan::Plan;
use crate::requirement::Requirements;
use core::marker::PhantomData;

mod eligible;
mod grid;
mod indices;
mod kth;
mod pitch;
mod selection;

pub use indices::WithIndices;
pub use pitch::WithTwoOutputs;
pub use selection::{Selecting, select};

/// One call: what to select, from which buffers, into which. Made by [`select`], or by a shorthand such as
/// [`max_keys`](crate::max_keys).
///
/// Inputs are borrowed for `'i`, outputs for `'o`. The two lifetimes are independent.
///
/// Nothing happens until [`run`](Self::run). [`plan`](Self::plan) shows what would run, and why.
#[must_use = "a request does nothing until `.run(&env)`"]
pub struct Request<'i, 'o, K: Key, M: Memory, S, O> {
    pub(crate) call: Call<'i, 'o, K, M>,
    marker: PhantomData<(S, O)>,
}

/// Outputs: keys alone.
#[derive(Clone, Copy, Debug)]
pub struct Keys(());
/// Outputs: the k-th key of each segment, and none of the items.
#[derive(Clone, Copy, Debug)]
pub struct Kth(());
/// Outputs: keys and their payloads of type `V`.
#[derive(Clone, Copy, Debug)]
pub struct Pairs<V>(PhantomData<V>);
/// Outputs: indices of type `I` alone.
#[derive(Clone, Copy, Debug)]
pub struct Indices<I>(PhantomData<I>);
/// Outputs: keys and indices of type `I`.
#[derive(Clone, Copy, Debug)]
pub struct KeysAndIndices<I>(PhantomData<I>);

impl<'i, 'o, K: Key, M: Memory, S: Argument<'i, M>, O> Request<'i, 'o, K, M, S, O> {
    /// Provides the workspace: [`workspace_bytes`](Self::workspace_bytes) bytes in the memory of the engine,
    /// aligned to 16 bytes. A call that needs none ignores it.
    ///
    /// The call uses it until its work on the stream completes. What it holds before and after is
    /// unspecified. Calls on one stream may share one.
    #[cfg_attr(feature = "gpu", doc = "```no_run")]
    #[cfg_attr(not(feature = "gpu"), doc = "```ignore")]
    /// use cluster_topk::{Gpu, cudarc::driver::CudaContext, prelude::*};
    ///
    /// let stream = CudaContext::new(0)?.new_stream()?;
    /// let env = Env::gpu(Gpu::on(stream.clone())?); // the default contract: stable-sorted
    /// let scores = stream.clone_htod(&vec![0.5f32; 8 * 100_000])?;
    /// let mut best = stream.alloc_zeros::<u32>(8 * 5000)?;
    ///
    /// let request = max_indices(Segments::rows(&scores, 8, 100_000), 5000, &mut best);
    /// let bytes = request.workspace_bytes(&env)?.max(1); // a buffer of 0 bytes cannot be allocated
    /// let mut workspace = stream.alloc_zeros::<u8>(bytes)?; // once, for many calls
    /// request.workspace(&mut workspace).run(&env)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn workspace(mut self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        self.call.workspace = Some(bytes.into_view_mut());
        self
    }

    /// The size of the [workspace](Self::workspace) with which [`run`](Self::run) is fastest, in bytes. With
    /// less, it fails only if no launch can do with so little.
    ///
    /// It is 0 except on the GPU engine, for these kinds of request:
    ///
    /// * Few long segments, for which the grid backend uses the whole GPU: up to 480 KiB for each of the
    ///   segments that are worked on at once. The call also works without, and its [plan](Self::plan) says
    ///   so. Before sm_90 that can take far longer, since one block may have to read a whole segment.
    /// * Long rows that a *divided* launch shares among its blocks, with or without lengths and options: up
    ///   to 227 KiB for every two blocks, and for each block 8 bytes times the larger of `k` and 2,048. On an
    ///   H200, a plain call on one row of 16 Mi keys asks for a few megabytes. The call also works without.
    /// * Sorted output of more than 2,048 items of a segment of more than 16,384 keys (of more than one item
    ///   in a [portable](crate::gpu::ClusterCaps::PORTABLE) launch): 4 to 24 bytes for each item. The same
    ///   for shorter segments where a launch of its own sorts sooner; such a call also works without. The
    ///   serving kernel sorts up to 4,096 items without a workspace.
    /// * Requests with a [`mask`](Self::mask), [`always_first`](Self::always_first),
    ///   [`always_last`](Self::always_last), `skip_negative_infinity`, `by_magnitude`,
    ///   [`kth_keys`](Self::kth_keys) or its counts, and [`Segments::axis`](crate::Segments::axis): for each
    ///   key up to 4 bytes and the width of a key, and for each item 4 bytes. Segments of unequal length,
    ///   except ragged ones, each count as long as the longest.
    /// * Large interleaved rows, which have a pitch of 1: a copy of the keys, and 4 bytes for each item. The
    ///   call also works without.
    /// * `SortedByIndex`: 8 bytes for each item, and at least 16 more for each if a segment gives more than
    ///   16,384. Keys with a [pitch of their own](Self::keys_pitch), `raw_indices`, `item_counts` and
    ///   `fill_to_pitch`: 4 bytes for each item.
    ///
    /// For keys of 16 or 32 bits and `k` up to 4,096 the selecting kernel serves these options itself, and
    /// they need no workspace. The exceptions are [`tie_counts`](Self::tie_counts), `keys_pitch`, and an
    /// axis other than the last. Keys of 8 bits need none for `by_magnitude` and `SortedByIndex` alone in
    /// rows of up to 256 keys, if the host knows length and `k`. A few long rows of keys of 16 or 32 bits
    /// need no copy for `by_magnitude`, `kth_keys` and `better_counts` alone, unless more than 2,048
    /// items are sorted. For their other options they may ask for one, but also work without.
    ///
    /// A few segments of up to 512 keys along an axis need none, unless the call has a mask, `always_first`,
    /// `always_last`, `skip_negative_infinity`, `kth_keys` or its counts, or `keys_pitch`.
    ///
    /// It depends only on what the host knows: the number of segments, the upper bounds of `k` and of the
    /// lengths, the key type, the requirement, and the engine's tuning table. No kernel is loaded for the
    /// answer. With [`Env::best_available`] it is 0: that engine allocates its own.
    ///
    /// Fewer segments can need a larger workspace, since several thread blocks then work on each. If the
    /// number of segments varies, ask for every number that you use, and allocate the largest size.
    ///
    /// # Errors
    ///
    /// The same as [`run`](Self::run), except those about the workspace, the buffers' addresses or the
    /// driver.
    pub fn workspace_bytes<E, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<usize, Error>
    where
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    {
        let bytes = env.engine.workspace_bytes(&self.call, &Self::spec(env))?;
        // More than can be addressed is more than any buffer has.
        Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Selects, as `env` says, and writes min(k, length) items per segment, or fewer if a
    /// [`mask`](Self::mask) or [`skip_negative_infinity`](Self::skip_negative_infinity) leaves fewer
    /// keys.
    ///
    /// The CPU engine returns when the results are written, the GPU engine when the work is enqueued on its
    /// stream.
    ///
    /// # Errors
    ///
    /// [`Error`] names the argument, what was required and what was given. Nothing is written when validation
    /// fails.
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

    /// What [`run`](Self::run) would do, and why, without doing it.
    ///
    /// This may load kernels, as [`prepare`](Self::prepare) does: the cluster backend asks the driver how
    /// many clusters run at once, and [`Env::best_available`] whether it can load them.
    ///
    /// # Errors
    ///
    /// The same as [`run`](Self::run), except those about the workspace and the buffers' addresses.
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

    /// Loads what [`run`](Self::run) would need, so that the call can be captured into a CUDA graph.
    ///
    /// Otherwise the first call that needs a kernel waits until the driver has loaded it. Which kernels a
    /// call needs depends on the key type, the number and length of the segments, `k`, the order of the
    /// output and the workspace: prepare one request of each kind that you will run.
    ///
    /// Set the same [`workspace`](Self::workspace) as for the call: the choice of kernels depends on it. Has
    /// no effect on the CPU engine.
    ///
    /// # Errors
    ///
    /// The same as [`run`](Self::run), except those about the workspace and the buffers' addresses.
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

    /// The types of the environment and of the request, checked against each other and lowered to plain data.
    pub(crate) fn spec<
        E: Engine<M>,
        R: Requirements,
        A: TargetArchitectures,
        D: Strictness,
        B: BackendChoice,
    >(
        env: &Env<E, R, A, D, B>,
    ) -> Spec {
        const {
            if E::USES_GPU
                && D::STRICT
                && let Some(why) = crate::env::unserved(A::CAPABILITIES, S::STATIC_MAX, B::STATIC)
            {
                panic!("{}", why);
            }
        };
        Spec { contract: env.contract, backend: env.backend }
    }
}

impl<K: Key, M: Memory, S, O> Request<'_, '_, K, M, S, O> {
    /// Leaves each output row as it is behind its last item, as CUB does.
    ///
    /// By default a row with fewer items than its `k` is filled up to that. The keys get the worst number of
    /// their type, such as +∞ for the smallest floats, or 0 for the largest magnitudes. Indices and values
    /// get all bits set: −1, or the largest unsigned number. [`fill_with`](Request::fill_with) names
    /// others.
    ///
    /// With any fill each output row needs room for `k` elements. Without one it needs only those of the
    /// longest segment, if that is shorter.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// let (mut best, mut place) = ([0.0f32; 2], [0i32; 2]);
    /// min_keys_and_indices(&[0.1], 2, &mut best, &mut place).without_fill().run(&Env::cpu())?;
    /// assert_eq!((best, place), ([0.1, 0.0], [0, 0]));
    /// min_keys_and_indices(&[0.1], 2, &mut best, &mut place).run(&Env::cpu())?;
    /// assert_eq!((best, place), ([0.1, f32::INFINITY], [0, -1]));
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn without_fill(mut self) -> Self {
        self.call.filling = Filling::None;
        self
    }
}

impl<K: Key, M: Memory, S> Request<'_, '_, K, M, S, Keys> {
    /// Fills each output row behind its last item, up to the `k` of the segment, with `key`.
    pub fn fill_with(mut self, key: K) -> Self {
        self.call.filling = Filling::With(Fill::of(key));
        self
    }
}

impl<K: Key, M: Memory, S, V: Payload> Request<'_, '_, K, M, S, Pairs<V>> {
    /// Fills each output row behind its last item, up to the `k` of the segment, with `key` and `value`.
    pub fn fill_with(mut self, key: K, value: V) -> Self {
        let mut bytes = [0; 16];
        bytes[..payload_width::<V>()].copy_from_slice(bytemuck::bytes_of(&value));
        self.call.filling = Filling::With(Fill { value: bytes, ..Fill::of(key) });
        self
    }
}

impl<K: Key, M: Memory, S, I: Index> Request<'_, '_, K, M, S, Indices<I>> {
    /// Fills each output row behind its last item, up to the `k` of the segment, with `index`.
    pub fn fill_with(mut self, index: I) -> Self {
        self.call.filling = Filling::With(Fill { index: index.widen(), ..Fill::of(K::zeroed()) });
        self
    }
}

impl<K: Key, M: Memory, S, I: Index> Request<'_, '_, K, M, S, KeysAndIndices<I>> {
    /// Fills each output row behind its last item, up to the `k` of the segment, with `key` and `index`.
    pub fn fill_with(mut self, key: K, index: I) -> Self {
        self.call.filling = Filling::With(Fill { index: index.widen(), ..Fill::of(key) });
        self
    }
}

impl<K: Key, M: Memory, S, O> core::fmt::Debug for Request<'_, '_, K, M, S, O> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Request")
            .field("direction", &self.call.direction)
            .field("key_type", &K::TYPE)
            .field("k", &self.call.k.source)
            .field("output_pitch", &self.call.pitch)
            .field("fill", &self.call.filling)
            .finish_non_exhaustive()
    }
}
