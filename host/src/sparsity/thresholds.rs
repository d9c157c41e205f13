//! Sparsification in host memory, for calls that keep many keys.
//!
//! A list of the items could take more memory than the rows themselves. Instead, this path finds the k-th key
//! of each row, and then compares every key of the row with that threshold.

use super::{InputRows, SparseOutput, SparsifyShape, Sparsifying};
use crate::call::{Call, EnvSpec, KthOut};
use crate::cpu::threshold::{
    KEYS_PER_TILE, KeyPreference, RowCutoff, ThresholdKey, ThresholdRow, histogram_bytes,
};
use crate::cpu::{self, Cpu, replace_masked, try_filled_vec, try_reserve};
use crate::env::Engine;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::{CpuStrategy, EnginePlan, Plan};
use crate::validate::HostShape;

/// Rows of at least this length find their k-th key with histograms. A selection would gather too many
/// candidates for such a row.
const MIN_LEN_FOR_HISTOGRAMS: usize = 1 << 18;

/// Rows are written in *pieces* of this many keys, so that the keys stay in the cache between being copied
/// and being compared.
const KEYS_PER_PIECE: usize = 32 * KEYS_PER_TILE;

impl SparsifyShape {
    /// Returns whether to use thresholds instead of a list of items. That is worthwhile if the list would be
    /// large, both in total and relative to the rows. Short rows always use a list, because one threshold per
    /// row would take much memory too.
    pub(super) const fn uses_thresholds(self) -> bool {
        // Long rows switch at a smaller `k`, since their candidates take several times the memory of the
        // items.
        let max_keys_per_item = if self.length >= MIN_LEN_FOR_HISTOGRAMS { 64 } else { 16 };
        self.inner == 1
            && self.length >= 256
            && self.max_items >= self.length / max_keys_per_item
            && self.rows * self.max_items >= 1 << 16
    }
}

/// The outputs of a selection that finds the k-th key of each row.
struct KthKeyBuffers<K> {
    keys: Vec<K>,
    /// The number of keys in each row that are better than its k-th key.
    better_counts: Vec<u32>,
    /// The number of keys in each row that tie with its k-th key. It stays 0 for a row that keeps no key.
    tie_counts: Vec<u32>,
}

impl<K: Key> KthKeyBuffers<K> {
    fn new(rows: usize) -> Result<Self, Error> {
        Ok(Self {
            keys: try_filled_vec(K::zeroed(), rows)?,
            better_counts: try_filled_vec(0, rows)?,
            tie_counts: try_filled_vec(0, rows)?,
        })
    }

    /// Makes `selection` write to these buffers.
    fn attach_to_call<'i, 'o>(
        &'o mut self,
        selection: Call<'i, 'o, K, HostMemory>,
    ) -> Call<'i, 'o, K, HostMemory> {
        let Self { keys, better_counts, tie_counts } = self;
        Call {
            kth_out: KthOut {
                keys: Some(&mut keys[..]),
                better_counts: Some(&mut better_counts[..]),
                tie_counts: Some(&mut tie_counts[..]),
            },
            ..selection
        }
    }
}

impl<K: Key> Sparsifying<'_, '_, K, HostMemory> {
    pub(super) fn plan_with_thresholds(
        &self,
        engine: &impl Engine<HostMemory>,
        spec: &EnvSpec,
        shape: SparsifyShape,
    ) -> Result<Plan, Error> {
        let mut kth_buffers = KthKeyBuffers::new(shape.rows)?;
        let call = kth_buffers.attach_to_call(self.selection_call(shape));
        if shape.length < MIN_LEN_FOR_HISTOGRAMS {
            return engine.plan(&call, spec);
        }
        let mut plan = cpu::plan(
            &engine.cpu_engine(),
            &call,
            spec,
            "long rows that keep many keys are searched where they lie",
        )?;
        if let EnginePlan::Cpu(cpu_plan) = &mut plan.engine {
            cpu_plan.strategy = CpuStrategy::Histograms;
            cpu_plan.splits_segments = cpu_plan.threads > 1;
            cpu_plan.scratch_bytes_per_worker = histogram_bytes::<K>();
        }
        Ok(plan)
    }

    pub(super) fn run_with_thresholds(
        self,
        engine: &impl Engine<HostMemory>,
        spec: &EnvSpec,
        shape: SparsifyShape,
    ) -> Result<(), Error> {
        let cpu = engine.cpu_engine();
        let order = KeyPreference::new(
            self.params.direction,
            self.params.nan_order,
            self.params.by_magnitude,
            spec.contract,
        );
        let cutoffs = self.find_cutoffs(engine, spec, shape, order)?;
        // A row's mask may not have been validated if the row keeps no key, so such a row must not read its
        // mask.
        let mask_words = |row: usize| {
            self.mask.filter(|_| !cutoffs[row].rejects_all()).and_then(|mask| mask.words_for_segment(row))
        };
        // This selection is never run. It only serves to locate the rows of the input.
        let selection = match self.keys {
            InputRows::OutOfPlace(rows) => Some(self.params.selection_call(rows, self.k, None)),
            InputRows::InPlace(_) => None,
        };
        let resolved = selection.as_ref().map(HostShape::resolve).transpose()?;
        let separate_input = selection.map(|call| (call.keys, call.element_stride)).zip(resolved);
        // Returns `None` for an in-place call, whose keys are already in the output.
        let input_row = |row: usize| {
            let ((keys, stride), resolved) = separate_input.as_ref()?;
            let keys = &keys[resolved.segment(row).start..];
            Some(ThresholdRow { keys, stride: *stride, len: shape.length, mask: None, order })
        };
        match self.out {
            SparseOutput::Keys(out) => for_each_piece(&cpu, shape, out, |row, first_column, out| {
                if let Some(row) = input_row(row) {
                    row.copy_keys(first_column, out);
                }
                cutoffs[row].zero_rejected_keys(order, first_column, out);
                if let Some(words) = mask_words(row) {
                    replace_masked(out, &words[first_column / 32..], K::zeroed());
                }
            }),
            SparseOutput::Flags(out) => for_each_piece(&cpu, shape, out, |row, first_column, out| {
                if let Some(keys) = input_row(row) {
                    cutoffs[row].write_flags(keys, first_column, out);
                }
                if let Some(words) = mask_words(row) {
                    replace_masked(out, &words[first_column / 32..], 0);
                }
            }),
        }?;
        Ok(())
    }

    /// Validates the call, and returns each row's cutoff, which determines the keys that the row keeps.
    fn find_cutoffs(
        &self,
        engine: &impl Engine<HostMemory>,
        spec: &EnvSpec,
        shape: SparsifyShape,
        order: KeyPreference<K>,
    ) -> Result<Vec<RowCutoff<K>>, Error> {
        let cpu = engine.cpu_engine();
        let selection = self.selection_call(shape);
        let resolved = HostShape::resolve(&selection)?;
        let Call { keys, element_stride: stride, eligibility, .. } = selection;
        let input_row = |row: usize| {
            let mask = eligibility.mask.and_then(|mask| mask.words_for_segment(row));
            ThresholdRow {
                keys: &keys[resolved.segment(row).start..],
                stride,
                len: shape.length,
                mask,
                order,
            }
        };
        let mut cutoffs = try_filled_vec(RowCutoff::REJECT_ALL, shape.rows)?;
        if shape.length >= MIN_LEN_FOR_HISTOGRAMS {
            for (row, cutoff) in cutoffs.iter_mut().enumerate() {
                let k = resolved.segment(row).k;
                if k > 0 {
                    *cutoff = input_row(row).cutoff(k, input_row(row).find_kth(&cpu, k)?);
                }
            }
            return Ok(cutoffs);
        }
        let mut kth_buffers = KthKeyBuffers::new(shape.rows)?;
        engine.run(kth_buffers.attach_to_call(self.selection_call(shape)), spec)?;
        let total_keys = (shape.rows * shape.length) as u64;
        let rows_per_task = shape.rows.div_ceil(cpu.task_count());
        cpu.for_each_part(&mut cutoffs, total_keys, rows_per_task, |first_row, cutoffs| {
            for (row, cutoff) in
                (first_row..).zip(cutoffs).filter(|&(row, _)| kth_buffers.tie_counts[row] > 0)
            {
                let rank = order.rank(kth_buffers.keys[row]);
                let kth = ThresholdKey {
                    rank,
                    better_count: kth_buffers.better_counts[row],
                    tie_count: kth_buffers.tie_counts[row],
                };
                *cutoff = input_row(row).cutoff(resolved.segment(row).k, kth);
            }
        });
        Ok(cutoffs)
    }
}

/// Splits the rows of `out` into pieces of [`KEYS_PER_PIECE`], and calls `write(row, first_column, piece)`
/// for each piece, in parallel.
fn for_each_piece<T: Send>(
    cpu: &Cpu,
    shape: SparsifyShape,
    out: &mut [T],
    write: impl Fn(usize, usize, &mut [T]) + Send + Sync,
) -> Result<(), Error> {
    let SparsifyShape { length, pitch, output_len, .. } = shape;
    let pieces_per_row = length.div_ceil(KEYS_PER_PIECE);
    let rows = out[..output_len].chunks_mut(pitch);
    let mut pieces = Vec::new();
    try_reserve(&mut pieces, rows.len() * pieces_per_row)?;
    pieces.extend(rows.flat_map(|row| row[..length].chunks_mut(KEYS_PER_PIECE)));
    let pieces_per_task = pieces.len().div_ceil(cpu.task_count());
    cpu.for_each_part(&mut pieces, output_len as u64, pieces_per_task, |first_piece, pieces| {
        for (i, piece) in (first_piece..).zip(pieces) {
            write(i / pieces_per_row, i % pieces_per_row * KEYS_PER_PIECE, piece);
        }
    });
    Ok(())
}
