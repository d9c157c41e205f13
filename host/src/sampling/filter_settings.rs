//! The parameters that say which tokens of a row survive.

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

#[derive(Clone, Copy)]
pub(super) struct FilterSettings<'i, M: Memory> {
    pub(super) k: LoweredArg<'i, M>,
    pub(super) temperature: Parameter<'i, f32, M>,
    pub(super) min_p: Parameter<'i, f32, M>,
    pub(super) top_p: Parameter<'i, f32, M>,
    pub(super) top_p_among: Among,
}

impl<'i, M: Memory> FilterSettings<'i, M> {
    /// Top-k alone.
    pub(super) fn from_top_k(k: LoweredArg<'i, M>) -> Self {
        Self {
            k,
            temperature: 1.0.into_parameter(),
            min_p: 0.0.into_parameter(),
            top_p: 1.0.into_parameter(),
            top_p_among: Among::Survivors,
        }
    }

    /// Whether a row may have a top-p that is a share of its whole vocabulary.
    pub(super) fn needs_vocabulary_weight(&self) -> bool {
        self.top_p_among == Among::Vocabulary && self.may_have_top_p()
    }

    pub(super) fn may_have_top_p(&self) -> bool {
        self.top_p.immediate().is_none_or(|top_p| top_p < 1.0)
    }

    /// Whether the bounds of a `k` in a buffer let a row turn top-k off.
    const fn may_disable_top_k(&self) -> bool {
        self.k.lo <= 0
    }

    fn float_parameters(&self) -> [(Parameter<'i, f32, M>, BufferName, ParameterRange); 3] {
        let [temperature, min_p, top_p] = FILTER_RANGES;
        [
            (self.temperature, BufferName::Temperatures, temperature),
            (self.min_p, BufferName::MinPs, min_p),
            (self.top_p, BufferName::TopPs, top_p),
        ]
    }

    /// Checks what the host knows in any memory, and returns the most candidates of a row.
    pub(super) fn checked_max_k(&self, [rows, length]: [usize; 2]) -> Result<usize, Error> {
        let bound = match self.k.source {
            ArgSource::Immediate(k) => k,
            _ => checked_max_k(self.k, rows).map(|most| if self.may_disable_top_k() { 0 } else { most })?
                as i128,
        };
        let max_k = effective_top_k(bound, length);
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

/// The filters of a row in host memory.
#[derive(Clone, Copy)]
pub(super) struct RowFilterSettings {
    /// Its best logit is not yet known.
    pub(super) sampling_rule: SamplingRule,
    /// The most candidates.
    pub(super) k: u32,
}

impl FilterSettings<'_, HostMemory> {
    /// Checks the numbers in the buffers of a checked rule.
    pub(super) fn check_buffer_values(&self, rows: usize) -> Result<(), Error> {
        for (parameter, _, range) in self.float_parameters() {
            parameter.check_buffer_values(range, rows)?;
        }
        let LoweredArg { source, lo, hi } = self.k;
        let is_each = matches!(source, ArgSource::Sequence(_));
        if matches!(source, ArgSource::Immediate(_)) || self.may_disable_top_k() {
            return Ok(());
        }
        (0..if is_each { rows } else { rows.min(1) }).try_for_each(|row| {
            checked_k(is_each.then_some(row), source.get(row).unwrap_or(0), lo, hi).map(drop)
        })
    }

    /// Checks them, and returns the filters of each row.
    pub(super) fn per_row_settings(
        &self,
        rows: usize,
        max_k: usize,
    ) -> Result<Vec<RowFilterSettings>, Error> {
        self.check_buffer_values(rows)?;
        // Rows mostly share their numbers, and a min-p takes as long as the draw from a short row.
        let mut before = None;
        try_collect_vec((0..rows).map(|row| {
            let floats =
                [self.temperature, self.min_p, self.top_p].map(|parameter| parameter.value_for_row(row));
            let sampling_rule = match before {
                Some((same, draw)) if same == floats => draw,
                _ => before.insert((floats, SamplingRule::new(floats))).1,
            };
            RowFilterSettings {
                sampling_rule,
                k: effective_top_k(self.k.source.get(row).unwrap_or(0), max_k) as u32,
            }
        }))
    }
}

/// A `k` of `u64` keeps its bits, as in a kernel. No row has more than 2^31 − 1 logits.
const fn effective_top_k(k: i128, most: usize) -> usize {
    SamplingRule::effective_top_k(k as i64, most as u32) as usize
}
