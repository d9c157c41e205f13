//! The settings that decide which tokens of a row survive: top-k, temperature, min-p and top-p.

use super::Among;
use super::parameter::{IntoParameter, Parameter};
use crate::args::{ArgSource, LoweredArg};
use crate::cpu::try_collect_vec;
use crate::error::{BufferName, Error};
use crate::memory::{HostMemory, Memory};
use crate::rows::checked_max_k;
use crate::validate::checked_k;
use crate::validate::filters::{FILTER_RANGES, ParameterRange};
use cluster_topk_abi::sampling::SamplingRule;

/// The filters of a sampling or filtering call, each with one value for all rows or one value per row.
#[derive(Clone, Copy)]
pub(super) struct FilterSettings<'i, M: Memory> {
    pub(super) k: LoweredArg<'i, M>,
    pub(super) temperature: Parameter<'i, f32, M>,
    pub(super) min_p: Parameter<'i, f32, M>,
    pub(super) top_p: Parameter<'i, f32, M>,
    pub(super) top_p_among: Among,
}

impl<'i, M: Memory> FilterSettings<'i, M> {
    /// Creates settings with the given top-k, and the defaults for everything else.
    pub(super) fn from_top_k(k: LoweredArg<'i, M>) -> Self {
        Self {
            k,
            temperature: 1.0.into_parameter(),
            min_p: 0.0.into_parameter(),
            top_p: 1.0.into_parameter(),
            top_p_among: Among::Survivors,
        }
    }

    /// Returns whether any row may apply top-p to its whole vocabulary, which needs the total weight of the
    /// row. A token's *weight* is its probability before normalisation.
    pub(super) fn needs_vocabulary_weight(&self) -> bool {
        self.top_p_among == Among::Vocabulary && self.may_have_top_p()
    }

    /// Returns whether top-p may remove tokens. The answer is `false` only if top-p is a scalar that the host
    /// knows, and is not below 1.
    pub(super) fn may_have_top_p(&self) -> bool {
        self.top_p.immediate().is_none_or(|top_p| top_p < 1.0)
    }

    /// Returns whether the declared bounds of `k` include 0 or less, so that any row may disable top-k. The
    /// result is only meaningful if `k` is in a buffer.
    const fn may_disable_top_k(&self) -> bool {
        self.k.lo <= 0
    }

    /// Returns temperature, min-p and top-p, each with its buffer's name for errors and its valid range.
    fn float_parameters(&self) -> [(Parameter<'i, f32, M>, BufferName, ParameterRange); 3] {
        let [temperature, min_p, top_p] = FILTER_RANGES;
        [
            (self.temperature, BufferName::Temperatures, temperature),
            (self.min_p, BufferName::MinPs, min_p),
            (self.top_p, BufferName::TopPs, top_p),
        ]
    }

    /// Runs the checks that read no buffer, and returns the largest number of candidates that a row can have.
    pub(super) fn checked_max_k(&self, [rows, length]: [usize; 2]) -> Result<usize, Error> {
        let requested_k = match self.k.source {
            ArgSource::Immediate(k) => k,
            _ => {
                let upper_bound = checked_max_k(self.k, rows)?;
                // `effective_top_k` turns 0 into the row length.
                if self.may_disable_top_k() { 0 } else { upper_bound as i128 }
            }
        };
        let max_k = effective_top_k(requested_k, length);
        for (parameter, buffer, range) in self.float_parameters() {
            parameter.validate(buffer, range, rows)?;
        }
        Ok(max_k)
    }

    pub(super) fn add_debug_fields(&self, out: &mut core::fmt::DebugStruct<'_, '_>) {
        out.field("k", &self.k.source).field("temperature", &self.temperature);
        out.field("min_p", &self.min_p).field("top_p", &self.top_p).field("top_p_among", &self.top_p_among);
    }
}

/// The filter settings of one row, read from host memory.
#[derive(Clone, Copy)]
pub(super) struct RowFilterSettings {
    /// The row's temperature, min-p and top-p. The caller must fill in `best_logit` once the selection has
    /// found it.
    pub(super) sampling_rule: SamplingRule,
    /// The maximum number of candidates, which is the row length if top-k is disabled.
    pub(super) k: u32,
}

impl FilterSettings<'_, HostMemory> {
    /// Checks the values of the parameters that are in buffers. [`checked_max_k`](Self::checked_max_k) must
    /// have succeeded.
    pub(super) fn check_buffer_values(&self, rows: usize) -> Result<(), Error> {
        for (parameter, _, range) in self.float_parameters() {
            parameter.check_buffer_values(range, rows)?;
        }
        let LoweredArg { source, lo, hi } = self.k;
        let is_per_row = matches!(source, ArgSource::Sequence(_));
        // A `k` that is out of range is no error if it is a scalar or its bounds allow 0. It then disables
        // top-k.
        if matches!(source, ArgSource::Immediate(_)) || self.may_disable_top_k() {
            return Ok(());
        }
        (0..if is_per_row { rows } else { rows.min(1) }).try_for_each(|row| {
            checked_k(is_per_row.then_some(row), source.get(row).unwrap_or(0), lo, hi).map(drop)
        })
    }

    /// Checks the values in the buffers, and returns the settings of each row.
    pub(super) fn per_row_settings(
        &self,
        rows: usize,
        max_k: usize,
    ) -> Result<Vec<RowFilterSettings>, Error> {
        self.check_buffer_values(rows)?;
        // Reuse the previous row's rule if the parameters are equal, as they usually are. Building a rule
        // with a min-p takes as long as sampling from a short row.
        let mut previous = None;
        try_collect_vec((0..rows).map(|row| {
            let floats =
                [self.temperature, self.min_p, self.top_p].map(|parameter| parameter.value_for_row(row));
            let sampling_rule = match previous {
                Some((previous_floats, rule)) if previous_floats == floats => rule,
                _ => previous.insert((floats, SamplingRule::new(floats))).1,
            };
            RowFilterSettings {
                sampling_rule,
                k: effective_top_k(self.k.source.get(row).unwrap_or(0), max_k) as u32,
            }
        }))
    }
}

/// Returns `k` if it is between 1 and `max_k`, and otherwise `max_k`.
///
/// A `u64` above `i64::MAX` wraps to a negative number, as it does in the kernels. `max_k` fits in a `u32`,
/// because no row has more than 2^31 − 1 logits.
const fn effective_top_k(k: i128, max_k: usize) -> usize {
    SamplingRule::effective_top_k(k as i64, max_k as u32) as usize
}
