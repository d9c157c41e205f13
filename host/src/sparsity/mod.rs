//! Top-k sparsification, which keeps the best `k` keys of each row and sets the rest to zero.
//!
//! Typical uses are the activation of a top-k sparse autoencoder, gradient compression and pruning.
//!
//! ```
//! use cluster_topk::sparsity::{flag_best, sparsify, sparsify_in_place};
//! use cluster_topk::{Direction::Largest, prelude::*};
//!
//! let (mut weights, mut sparse, mut flags) = ([1, -7, 3, /**/ 3, 3, 3], [9; 6], [9; 6]);
//! sparsify(Largest, Segments::rows(&weights, 2, 3), 2, &mut sparse).run(&Env::cpu())?;
//! flag_best(Largest, Segments::rows(&weights, 2, 3), 2, &mut flags).run(&Env::cpu())?;
//! assert_eq!((sparse, flags), ([1, 0, 3, 3, 3, 0], [1, 0, 1, 1, 1, 0]));
//! sparsify_in_place(Largest, &mut weights, [1, 6], 2).by_magnitude().run(&Env::cpu())?;
//! assert_eq!(weights, [0, -7, 3, 0, 0, 0]);
//! # Ok::<(), cluster_topk::Error>(())
//! ```
//!
//! Each row keeps exactly min(`k`, length) keys, or fewer if a mask allows fewer. They are the keys that a
//! top-k selection with the same determinism and tie-break would return, and they are copied bit for bit. The
//! environment's output ordering, target architectures and backend are ignored.
//!
//! The GPU engine needs the workspace of the selection, plus one key and 4 bytes per kept item. [`flag_best`]
//! stores no keys there, and a mask adds 4 bytes per row.
//!
//! In host memory, a large call that keeps many keys does not build a list of them. It finds the k-th key of
//! each row and uses it as a threshold. This applies if the rows have at least 256 keys and `k` can be 1/16
//! of a row or more, or 1/64 for long rows.

mod axis;
#[cfg(feature = "gpu")]
mod device;
mod host;
mod thresholds;

use crate::args::{KArg, LoweredArg};
use crate::call::{Call, EligibilityOptions, EnvSpec, PayloadOut};
use crate::env::BackendOverride;
use crate::error::{BufferName, Error};
use crate::key::{Direction, Key, NanOrder};
use crate::memory::{Memory, Output};
use crate::payload::IndexOut;
use crate::request::select;
use crate::requirement::{Contract, OutputOrdering};
use crate::rows::{InputRows, check_mask_size, checked_max_k};
use crate::segments::IntoSegments;
use crate::table::{DeclaredLengths, Mask};
use crate::validate::{check_buffer_len, required_output_len};

/// Copies `rows` to `sparse_out`, keeping the best `k` keys of each row and setting the rest to zero.
///
/// All rows must have the same length. A plain buffer is treated as a single row.
pub fn sparsify<'i, 'o, G: IntoSegments<'i>>(
    direction: Direction,
    rows: G,
    k: impl KArg<'i, G::Memory>,
    sparse_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
) -> Sparsifying<'i, 'o, G::Key, G::Memory> {
    let rows = InputRows::OutOfPlace(rows.into_segments().erase_static_bound());
    Sparsifying::new(direction, rows, k.lower(), SparseOutput::Keys(sparse_out.into_view_mut()))
}

/// Sparsifies like [`sparsify`], but overwrites the input. `shape` is `[rows, length]`.
pub fn sparsify_in_place<'i, 'o, K: Key, M: Memory>(
    direction: Direction,
    keys: impl Output<'o, Elem = K, Memory = M>,
    shape: [usize; 2],
    k: impl KArg<'i, M>,
) -> Sparsifying<'i, 'o, K, M> {
    Sparsifying::new(
        direction,
        InputRows::InPlace(shape),
        k.lower(),
        SparseOutput::Keys(keys.into_view_mut()),
    )
}

/// Writes a dense mask with 1 for each key that [`sparsify`] would keep, and 0 for all other keys.
pub fn flag_best<'i, 'o, G: IntoSegments<'i>>(
    direction: Direction,
    rows: G,
    k: impl KArg<'i, G::Memory>,
    flags_out: impl Output<'o, Elem = u8, Memory = G::Memory>,
) -> Sparsifying<'i, 'o, G::Key, G::Memory> {
    let rows = InputRows::OutOfPlace(rows.into_segments().erase_static_bound());
    Sparsifying::new(direction, rows, k.lower(), SparseOutput::Flags(flags_out.into_view_mut()))
}

/// A sparsification that is ready to `run`. Returned by [`sparsify`], [`sparsify_in_place`] and
/// [`flag_best`].
#[must_use = "nothing is written before `run`"]
pub struct Sparsifying<'i, 'o, K: Key, M: Memory> {
    params: SparsifyParams,
    keys: InputRows<'i, K, M>,
    k: LoweredArg<'i, M>,
    mask: Option<Mask<'i, M>>,
    out: SparseOutput<'o, K, M>,
    /// The row stride of the output, if the caller has set one.
    pitch: Option<usize>,
    /// Whether the keys may be segments [along an axis](Self::allow_host_axis).
    allows_axis: bool,
    workspace: Option<M::ViewMut<'o, u8>>,
}

#[derive(Clone, Copy, Debug)]
struct SparsifyParams {
    direction: Direction,
    nan_order: NanOrder,
    by_magnitude: bool,
    /// Whether the output receives keys, as opposed to flags.
    writes_keys: bool,
}

enum SparseOutput<'o, K: Key, M: Memory> {
    Keys(M::ViewMut<'o, K>),
    Flags(M::ViewMut<'o, u8>),
}

/// The dimensions of a validated call.
#[derive(Clone, Copy)]
struct SparsifyShape {
    rows: usize,
    length: usize,
    /// The number of rows that are interleaved in the keys and in the output. It is 1 unless the call selects
    /// along an inner axis.
    inner: usize,
    /// The maximum number of keys that a row keeps.
    max_items: usize,
    /// The row stride of the output. It is at least `length`.
    pitch: usize,
    /// The number of output elements from the start of the first row to the end of the last row.
    output_len: usize,
}

impl<'i, 'o, K: Key, M: Memory> Sparsifying<'i, 'o, K, M> {
    fn new(
        direction: Direction,
        keys: InputRows<'i, K, M>,
        k: LoweredArg<'i, M>,
        out: SparseOutput<'o, K, M>,
    ) -> Self {
        let writes_keys = matches!(out, SparseOutput::Keys(_));
        let params =
            SparsifyParams { direction, nan_order: NanOrder::default(), by_magnitude: false, writes_keys };
        Self { params, keys, k, mask: None, out, pitch: None, allows_axis: false, workspace: None }
    }

    /// Restricts the selection to keys whose bit is set, like [`Request::mask`](crate::Request::mask).
    ///
    /// Masked keys are set to zero.
    ///
    /// ```
    /// use cluster_topk::{Direction::Largest, Mask, prelude::*, sparsity::sparsify_in_place};
    ///
    /// let mut weights = [1, 7, 3, 2];
    /// sparsify_in_place(Largest, &mut weights, [1, 4], 2).mask(Mask::shared(&[0b1101u32])).run(&Env::cpu())?;
    /// assert_eq!(weights, [0, 0, 3, 2]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn mask(self, mask: Mask<'i, M>) -> Self {
        Self { mask: Some(mask), ..self }
    }

    /// Compares keys by absolute value. See [`Request::by_magnitude`](crate::Request::by_magnitude).
    pub fn by_magnitude(self) -> Self {
        Self { params: SparsifyParams { by_magnitude: true, ..self.params }, ..self }
    }

    /// Sets where NaNs rank among the keys. See [`Request::nan_order`](crate::Request::nan_order).
    pub fn nan_order(self, nans: NanOrder) -> Self {
        Self { params: SparsifyParams { nan_order: nans, ..self.params }, ..self }
    }

    /// Sets the row stride of the output, in elements.
    ///
    /// The default and the minimum is the row length. Elements between the rows are left unchanged.
    pub fn output_pitch(self, elements: usize) -> Self {
        Self { pitch: Some(elements), ..self }
    }

    /// Provides scratch memory, like [`Request::workspace`](crate::Request::workspace). Calls on host memory
    /// need none.
    pub fn workspace(self, bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        Self { workspace: Some(bytes.into_view_mut()), ..self }
    }

    /// Makes a call on host memory accept [`Segments::axis`](crate::Segments::axis) of a contiguous array. The
    /// output then has the shape of that array, and its pitch must not exceed the length of the axis. This
    /// method exists for the Python package, and may change.
    #[doc(hidden)]
    pub fn allow_host_axis(self) -> Self {
        Self { allows_axis: true, ..self }
    }

    /// Runs the checks that read no buffer, and therefore apply to both host and device memory.
    fn validate(&self) -> Result<SparsifyShape, Error> {
        self.validate_with_dimensions(self.keys.dimensions()?)
    }

    /// Works like [`validate`](Self::validate), but takes the dimensions from a caller that has already
    /// validated the keys.
    fn validate_with_dimensions(&self, [rows, length]: [usize; 2]) -> Result<SparsifyShape, Error> {
        let max_items = checked_max_k(self.k, rows)?.min(length);
        let pitch = self.pitch.unwrap_or(length);
        check_mask_size(self.mask, rows, DeclaredLengths::Exactly(length))?;
        let output_len = required_output_len(rows, length, pitch)?;
        let buffer_len = match &self.out {
            SparseOutput::Keys(out) => M::view_mut_len::<K>(out),
            SparseOutput::Flags(out) => M::view_mut_len::<u8>(out),
        };
        check_buffer_len(BufferName::Sparse, output_len, buffer_len)?;
        // The pitch of a single row is not validated, so it must not be used.
        let pitch = if rows > 1 { pitch } else { length };
        Ok(SparsifyShape { rows, length, inner: 1, max_items, pitch, output_len: output_len as usize })
    }
}

impl SparsifyParams {
    /// Returns the selection of the keys to keep, with no outputs attached.
    fn selection_call<'i, 'o, G: IntoSegments<'i>>(
        self,
        rows: G,
        k: LoweredArg<'i, G::Memory>,
        mask: Option<Mask<'i, G::Memory>>,
    ) -> Call<'i, 'o, G::Key, G::Memory> {
        let call = select(self.direction, rows, k).into_request::<()>(None, PayloadOut::None).call;
        let eligibility = EligibilityOptions {
            mask,
            nan_order: self.nan_order,
            by_magnitude: self.by_magnitude,
            ..EligibilityOptions::ALL_KEYS
        };
        Call { eligibility, ..call }
    }

    /// Makes `selection` write its items to `keys` and `indices`, in rows of `max_items`. If the job writes
    /// flags, `keys` is not used.
    fn with_item_outputs<'i, 'o, K: Key, M: Memory>(
        self,
        selection: Call<'i, 'o, K, M>,
        max_items: usize,
        keys: impl Output<'o, Elem = K, Memory = M>,
        indices: impl Output<'o, Elem = u32, Memory = M>,
    ) -> Call<'i, 'o, K, M> {
        Call {
            keys_out: self.writes_keys.then(|| keys.into_view_mut()),
            payload: PayloadOut::Index(IndexOut::U32(indices.into_view_mut())),
            output_pitch: Some(max_items),
            ..selection
        }
    }
}

/// Returns the contract and backend for the selection. The items are scattered by index, so their order does
/// not matter.
const fn selection_spec(requested: Contract) -> EnvSpec {
    let contract = Contract { ordering: OutputOrdering::Unsorted, ..requested };
    EnvSpec { contract, backend: BackendOverride::Automatic }
}

impl<K: Key, M: Memory> core::fmt::Debug for Sparsifying<'_, '_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Sparsifying")
            .field("goal", &self.params)
            .field("k", &self.k.source)
            .finish_non_exhaustive()
    }
}
