//! Applies the sampler's filters to logits, without sampling a token.

#[cfg(feature = "gpu")]
mod device;
mod host;

use super::{Among, FilterSettings, IntoParameter};
use crate::args::KArg;
use crate::error::{BufferName, Error};
use crate::logit::Logit;
use crate::memory::{Memory, Output};
use crate::rows::{InputRows, check_mask_size};
use crate::segments::IntoSegments;
use crate::table::{DeclaredLengths, Mask};
use crate::validate::{check_buffer_len, required_output_len};

/// Applies top-k, min-p and top-p to each row of `logits`, and sets the logits of removed tokens to −∞.
///
/// The result is written to `filtered_out`. Unless you set [`keep_ties`](Filtering::keep_ties), it keeps
/// exactly the tokens that would [survive](super) in [`sample`](super::sample). `logits` and `k` have the
/// same meaning as in `sample`, so a `k` of 0 disables top-k.
///
/// ```
/// use cluster_topk::prelude::*;
/// use cluster_topk::sampling::filter_logits;
///
/// let (logits, mut filtered, gone) = ([1.0f32, 4.0, 3.0, 3.0], [0.0; 4], f32::NEG_INFINITY);
/// filter_logits(&logits, 2, &mut filtered).run(&Env::cpu())?;
/// assert_eq!(filtered, [gone, 4.0, 3.0, gone]);
/// filter_logits(&logits, 2, &mut filtered).keep_ties().run(&Env::cpu())?;
/// assert_eq!(filtered, [gone, 4.0, 3.0, 3.0]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
///
/// Surviving logits are copied bit for bit. The temperature only affects which tokens min-p and top-p keep,
/// and is not applied to the output. NaNs become −∞.
///
/// The call never sorts the whole vocabulary. On a GPU it takes one launch and needs no workspace.
pub fn filter_logits<'i, 'o, G: IntoSegments<'i, Key: Logit>>(
    logits: G,
    k: impl KArg<'i, G::Memory>,
    filtered_out: impl Output<'o, Elem = G::Key, Memory = G::Memory>,
) -> Filtering<'i, 'o, G::Key, G::Memory> {
    let (logits, out) =
        (InputRows::OutOfPlace(logits.into_segments().erase_static_bound()), filtered_out.into_view_mut());
    Filtering {
        logits,
        mask: None,
        filters: FilterSettings::from_top_k(k.lower()),
        keeps_ties: false,
        out,
        pitch: None,
    }
}

/// Filters logits like [`filter_logits`], but overwrites the input. `shape` is `[rows, length]`.
///
/// ```
/// use cluster_topk::prelude::*;
/// use cluster_topk::sampling::filter_logits_in_place;
///
/// let mut logits = [9.0f32, 1.0, /**/ 2.0, 2.1];
/// filter_logits_in_place(&mut logits, [2, 2], 2).top_p(0.9).run(&Env::cpu())?;
/// assert_eq!(logits, [9.0, f32::NEG_INFINITY, 2.0, 2.1]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
pub fn filter_logits_in_place<'i, 'o, K: Logit, M: Memory>(
    logits: impl Output<'o, Elem = K, Memory = M>,
    shape: [usize; 2],
    k: impl KArg<'i, M>,
) -> Filtering<'i, 'o, K, M> {
    let out = logits.into_view_mut();
    Filtering {
        logits: InputRows::InPlace(shape),
        mask: None,
        filters: FilterSettings::from_top_k(k.lower()),
        keeps_ties: false,
        out,
        pitch: None,
    }
}

/// A filtering call that is ready to `run`. Returned by [`filter_logits`] and [`filter_logits_in_place`].
///
/// It treats the environment and invalid parameters in the same way as [`Sampling`](super::Sampling).
#[must_use = "nothing is filtered before `run`"]
pub struct Filtering<'i, 'o, K: Logit, M: Memory> {
    logits: InputRows<'i, K, M>,
    mask: Option<Mask<'i, M>>,
    filters: FilterSettings<'i, M>,
    keeps_ties: bool,
    out: M::ViewMut<'o, K>,
    /// The row stride of the output, if the caller has set one.
    pitch: Option<usize>,
}

/// The dimensions of a validated filtering call.
#[derive(Clone, Copy)]
struct FilteringShape {
    rows: usize,
    length: usize,
    /// The largest number of candidates that a row can have.
    max_k: usize,
    /// The row stride of the output. It is at least `length`.
    pitch: usize,
    /// The number of output elements from the start of the first row to the end of the last row.
    output_len: usize,
}

impl<'i, 'o, K: Logit, M: Memory> Filtering<'i, 'o, K, M> {
    /// Removes the tokens whose bit is not set in `mask`, before any other filter is applied.
    ///
    /// ```
    /// use cluster_topk::{Mask, prelude::*, sampling::filter_logits};
    ///
    /// let (mut filtered, gone) = ([0.0f32; 3], f32::NEG_INFINITY);
    /// filter_logits(&[1.0, 4.0, 3.0], 1, &mut filtered).mask(Mask::shared(&[0b101u32])).run(&Env::cpu())?;
    /// assert_eq!(filtered, [gone, gone, 3.0]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub fn mask(self, mask: Mask<'i, M>) -> Self {
        Self { mask: Some(mask), ..self }
    }

    /// Sets the temperature that min-p and top-p use. See
    /// [`Sampling::temperature`](super::Sampling::temperature).
    ///
    /// A temperature of 0 keeps exactly one token, even if other tokens tie with it.
    pub fn temperature(self, temperature: impl IntoParameter<'i, f32, M>) -> Self {
        Self { filters: FilterSettings { temperature: temperature.into_parameter(), ..self.filters }, ..self }
    }

    /// Sets the min-p threshold. See [`Sampling::min_p`](super::Sampling::min_p).
    pub fn min_p(self, min_p: impl IntoParameter<'i, f32, M>) -> Self {
        Self { filters: FilterSettings { min_p: min_p.into_parameter(), ..self.filters }, ..self }
    }

    /// Sets the top-p threshold. See [`Sampling::top_p`](super::Sampling::top_p).
    pub fn top_p(self, top_p: impl IntoParameter<'i, f32, M>) -> Self {
        Self { filters: FilterSettings { top_p: top_p.into_parameter(), ..self.filters }, ..self }
    }

    /// Chooses the distribution to which top-p applies. See
    /// [`Sampling::top_p_among`](super::Sampling::top_p_among).
    pub fn top_p_among(self, among: Among) -> Self {
        Self { filters: FilterSettings { top_p_among: among, ..self.filters }, ..self }
    }

    /// Makes top-k keep every token whose logit equals the k-th largest logit.
    ///
    /// Top-p can still cut through a group of equal logits. It then keeps the tokens with the smaller
    /// indices.
    pub fn keep_ties(self) -> Self {
        Self { keeps_ties: true, ..self }
    }

    /// Sets the row stride of the output, in elements.
    ///
    /// The default and the minimum is the row length. Elements between the rows are left unchanged.
    pub fn output_pitch(self, elements: usize) -> Self {
        Self { pitch: Some(elements), ..self }
    }

    /// Accepts a [workspace](crate::Job::workspace) and ignores it, because filtering needs none.
    pub fn workspace(self, _bytes: impl Output<'o, Elem = u8, Memory = M>) -> Self {
        self
    }

    /// Runs the checks that read no buffer, and therefore apply to both host and device memory.
    fn validate(&self) -> Result<FilteringShape, Error> {
        let [rows, length] = self.logits.dimensions()?;
        let max_k = self.filters.checked_max_k([rows, length])?;
        check_mask_size(self.mask, rows, DeclaredLengths::Exactly(length))?;
        let pitch = self.pitch.unwrap_or(length);
        let output_len = required_output_len(rows, length, pitch)?;
        check_buffer_len(BufferName::Filtered, output_len, M::view_mut_len::<K>(&self.out))?;
        Ok(FilteringShape {
            rows,
            length,
            max_k,
            // With at most one row, the caller's pitch is not validated, and may be less than `length`.
            pitch: if rows > 1 { pitch } else { length },
            output_len: output_len as usize,
        })
    }
}

impl<K: Logit, M: Memory> core::fmt::Debug for Filtering<'_, '_, K, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut out = f.debug_struct("Filtering");
        match &self.logits {
            InputRows::OutOfPlace(logits) => out.field("logits", logits),
            InputRows::InPlace(shape) => out.field("shape", shape),
        };
        self.filters.add_debug_fields(&mut out);
        out.field("keeps_ties", &self.keeps_ties).finish_non_exhaustive()
    }
}
