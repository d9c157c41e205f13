//! Sparse rows in host memory that keep many of their keys. A list of the items would take more memory than
//! the rows, so each key is compared with the k-th of its row instead.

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

/// From this length on, the candidates that a selection gathers for the k-th key of one row are too many.
const MIN_LEN_FOR_HISTOGRAMS: usize = 1 << 18;

/// The keys that are written at a time. They stay in the cache between a copy and their comparison.
const KEYS_PER_PIECE: usize = 32 * KEYS_PER_TILE;

impl SparsifyShape {
    /// Whether a list of the items would be large, beside the rows and in itself. For shorter rows the
    /// thresholds would be, too.
    pub(super) const fn uses_thresholds(self) -> bool {
        // The candidates of a long row take several times the memory of its items.
        let share = if self.length >= MIN_LEN_FOR_HISTOGRAMS { 64 } else { 16 };
        self.length >= 256 && self.max_items >= self.length / share && self.rows * self.max_items >= 1 << 16
    }
}

/// The k-th key of each row, and its counts.
struct KthKeyBuffers<K> {
    keys: Vec<K>,
    better_counts: Vec<u32>,
    tie_counts: Vec<u32>,
}

impl<K: Key> KthKeyBuffers<K> {
    /// A row without items keeps its 0 ties.
    fn new(rows: usize) -> Result<Self, Error> {
        Ok(Self {
            keys: try_filled_vec(K::zeroed(), rows)?,
            better_counts: try_filled_vec(0, rows)?,
            tie_counts: try_filled_vec(0, rows)?,
        })
    }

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
        let mut found = KthKeyBuffers::new(shape.rows)?;
        let call = found.attach_to_call(self.selection_call(shape));
        if shape.length < MIN_LEN_FOR_HISTOGRAMS {
            return engine.plan(&call, spec);
        }
        let mut plan = cpu::plan(
            &engine.cpu_engine(),
            &call,
            spec,
            "long rows that keep many keys are searched where they lie",
        )?;
        if let EnginePlan::Cpu(of_cpu) = &mut plan.engine {
            of_cpu.strategy = CpuStrategy::Histograms;
            of_cpu.splits_segments = of_cpu.threads > 1;
            of_cpu.scratch_bytes_per_worker = histogram_bytes::<K>();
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
        let cuts = self.find_cutoffs(engine, spec, shape, order)?;
        // Only rows with items have had their row of the mask checked, and only they read it.
        let mask_of = |row: usize| {
            self.mask.filter(|_| !cuts[row].rejects_all()).and_then(|mask| mask.words_for_segment(row))
        };
        let selection = match self.keys {
            InputRows::OutOfPlace(rows) => Some(self.params.selection_call(rows, self.k, None)),
            InputRows::InPlace(_) => None,
        };
        let resolved = selection.as_ref().map(HostShape::resolve).transpose()?;
        let apart = selection.map(|call| (call.keys, call.element_stride)).zip(resolved);
        let row_of = |row: usize| {
            let ((keys, stride), resolved) = apart.as_ref()?;
            let keys = &keys[resolved.segment(row).start..];
            Some(ThresholdRow { keys, stride: *stride, len: shape.length, mask: None, order })
        };
        match self.out {
            SparseOutput::Keys(out) => for_each_piece(&cpu, shape, out, |row, first, out| {
                if let Some(row) = row_of(row) {
                    row.copy_keys(first, out);
                }
                cuts[row].zero_rejected_keys(order, first, out);
                if let Some(words) = mask_of(row) {
                    replace_masked(out, &words[first / 32..], K::zeroed());
                }
            }),
            SparseOutput::Flags(out) => for_each_piece(&cpu, shape, out, |row, first, out| {
                if let Some(keys) = row_of(row) {
                    cuts[row].write_flags(keys, first, out);
                }
                if let Some(words) = mask_of(row) {
                    replace_masked(out, &words[first / 32..], 0);
                }
            }),
        }?;
        Ok(())
    }

    /// Checks the call, and finds which keys each row keeps.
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
        let row_of = |row: usize| {
            let mask = eligibility.mask.and_then(|mask| mask.words_for_segment(row));
            ThresholdRow {
                keys: &keys[resolved.segment(row).start..],
                stride,
                len: shape.length,
                mask,
                order,
            }
        };
        let mut cuts = try_filled_vec(RowCutoff::REJECT_ALL, shape.rows)?;
        if shape.length >= MIN_LEN_FOR_HISTOGRAMS {
            for (row, cut) in cuts.iter_mut().enumerate() {
                let k = resolved.segment(row).k;
                if k > 0 {
                    *cut = row_of(row).cutoff(k, row_of(row).find_kth(&cpu, k)?);
                }
            }
            return Ok(cuts);
        }
        let mut found = KthKeyBuffers::new(shape.rows)?;
        engine.run(found.attach_to_call(self.selection_call(shape)), spec)?;
        let all = (shape.rows * shape.length) as u64;
        cpu.for_each_part(&mut cuts, all, shape.rows.div_ceil(4 * cpu.threads()), |first, cuts| {
            for (row, cut) in (first..).zip(cuts).filter(|&(row, _)| found.tie_counts[row] > 0) {
                let rank = order.rank(found.keys[row]);
                let kth = ThresholdKey {
                    rank,
                    better_count: found.better_counts[row],
                    tie_count: found.tie_counts[row],
                };
                *cut = row_of(row).cutoff(resolved.segment(row).k, kth);
            }
        });
        Ok(cuts)
    }
}

/// Has threads call `write` for the pieces of all rows of `out`, with the number of the row and the index of
/// the piece's first element.
fn for_each_piece<T: Send>(
    cpu: &Cpu,
    shape: SparsifyShape,
    out: &mut [T],
    write: impl Fn(usize, usize, &mut [T]) + Send + Sync,
) -> Result<(), Error> {
    let SparsifyShape { length, pitch, output_len, .. } = shape;
    let per_row = length.div_ceil(KEYS_PER_PIECE);
    let rows = out[..output_len].chunks_mut(pitch);
    let mut pieces = Vec::new();
    try_reserve(&mut pieces, rows.len() * per_row)?;
    pieces.extend(rows.flat_map(|row| row[..length].chunks_mut(KEYS_PER_PIECE)));
    let per_task = pieces.len().div_ceil(4 * cpu.threads());
    cpu.for_each_part(&mut pieces, output_len as u64, per_task, |first, pieces| {
        for (nth, piece) in (first..).zip(pieces) {
            write(nth / per_row, nth % per_row * KEYS_PER_PIECE, piece);
        }
    });
    Ok(())
}
