//! Sparse rows in host memory that keep many of their keys. A list of the items would take more memory than
//! the rows, so each key is compared with the k-th of its row instead.

use super::{Out, Rows, Shape, Sparsifying};
use crate::call::{Call, KthOut, Spec};
use crate::cpu::threshold::{Cut, Kth, Order, Row, TILE, histogram_bytes};
use crate::cpu::{self, Cpu, filled, replace_masked, reserve};
use crate::env::Engine;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::{CpuStrategy, EnginePlan, Plan};
use crate::validate::HostShape;

/// From this length on, the candidates that a selection gathers for the k-th key of one row are too many.
const LONG: usize = 1 << 18;

/// The keys that are written at a time. They stay in the cache between a copy and their comparison.
const PIECE: usize = 32 * TILE;

impl Shape {
    /// Whether a list of the items would be large, beside the rows and in itself. For shorter rows the
    /// thresholds would be, too.
    pub(super) const fn has_thresholds(self) -> bool {
        // The candidates of a long row take several times the memory of its items.
        let share = if self.length >= LONG { 64 } else { 16 };
        self.length >= 256 && self.items >= self.length / share && self.rows * self.items >= 1 << 16
    }
}

/// The k-th key of each row, and its counts.
struct Found<K> {
    keys: Vec<K>,
    better: Vec<u32>,
    ties: Vec<u32>,
}

impl<K: Key> Found<K> {
    /// A row without items keeps its 0 ties.
    fn new(rows: usize) -> Result<Self, Error> {
        Ok(Self { keys: filled(K::zeroed(), rows)?, better: filled(0, rows)?, ties: filled(0, rows)? })
    }

    fn written_by<'i, 'o>(
        &'o mut self,
        selection: Call<'i, 'o, K, HostMemory>,
    ) -> Call<'i, 'o, K, HostMemory> {
        let Self { keys, better, ties } = self;
        Call {
            kth: KthOut {
                keys: Some(&mut keys[..]),
                better: Some(&mut better[..]),
                ties: Some(&mut ties[..]),
            },
            ..selection
        }
    }
}

impl<K: Key> Sparsifying<'_, '_, K, HostMemory> {
    pub(super) fn plan_thresholds(
        &self,
        engine: &impl Engine<HostMemory>,
        spec: &Spec,
        shape: Shape,
    ) -> Result<Plan, Error> {
        let mut found = Found::new(shape.rows)?;
        let call = found.written_by(self.selection(shape));
        if shape.length < LONG {
            return engine.plan(&call, spec);
        }
        let mut plan = cpu::plan(
            &engine.cpu(),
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

    pub(super) fn run_by_thresholds(
        self,
        engine: &impl Engine<HostMemory>,
        spec: &Spec,
        shape: Shape,
    ) -> Result<(), Error> {
        let cpu = engine.cpu();
        let order = Order::new(self.goal.direction, self.goal.nans, self.goal.by_magnitude, spec.contract);
        let cuts = self.cuts(engine, spec, shape, order)?;
        // Only rows with items have had their row of the mask checked, and only they read it.
        let mask_of = |row: usize| self.mask.filter(|_| !cuts[row].is_empty()).and_then(|mask| mask.row(row));
        let selection = match self.keys {
            Rows::Apart(rows) => Some(self.goal.selection(rows, self.k, None)),
            Rows::InPlace(_) => None,
        };
        let resolved = selection.as_ref().map(HostShape::resolve).transpose()?;
        let apart = selection.map(|call| (call.keys, call.element_stride)).zip(resolved);
        let row_of = |row: usize| {
            let ((keys, stride), resolved) = apart.as_ref()?;
            let keys = &keys[resolved.segment(row).start..];
            Some(Row { keys, stride: *stride, len: shape.length, mask: None, order })
        };
        match self.out {
            Out::Keys(out) => in_pieces(&cpu, shape, out, |row, first, out| {
                if let Some(row) = row_of(row) {
                    row.copy(first, out);
                }
                cuts[row].keep(order, first, out);
                if let Some(words) = mask_of(row) {
                    replace_masked(out, &words[first / 32..], K::zeroed());
                }
            }),
            Out::Flags(out) => in_pieces(&cpu, shape, out, |row, first, out| {
                if let Some(keys) = row_of(row) {
                    cuts[row].flag(keys, first, out);
                }
                if let Some(words) = mask_of(row) {
                    replace_masked(out, &words[first / 32..], 0);
                }
            }),
        }?;
        Ok(())
    }

    /// Checks the call, and finds which keys each row keeps.
    fn cuts(
        &self,
        engine: &impl Engine<HostMemory>,
        spec: &Spec,
        shape: Shape,
        order: Order<K>,
    ) -> Result<Vec<Cut<K>>, Error> {
        let cpu = engine.cpu();
        let selection = self.selection(shape);
        let resolved = HostShape::resolve(&selection)?;
        let Call { keys, element_stride: stride, eligible, .. } = selection;
        let row_of = |row: usize| {
            let mask = eligible.mask.and_then(|mask| mask.row(row));
            Row { keys: &keys[resolved.segment(row).start..], stride, len: shape.length, mask, order }
        };
        let mut cuts = filled(Cut::NOTHING, shape.rows)?;
        if shape.length >= LONG {
            for (row, cut) in cuts.iter_mut().enumerate() {
                let k = resolved.segment(row).k;
                if k > 0 {
                    *cut = row_of(row).cut(k, row_of(row).kth(&cpu, k)?);
                }
            }
            return Ok(cuts);
        }
        let mut found = Found::new(shape.rows)?;
        engine.run(found.written_by(self.selection(shape)), spec)?;
        let all = (shape.rows * shape.length) as u64;
        cpu.share(&mut cuts, all, shape.rows.div_ceil(4 * cpu.threads()), |first, cuts| {
            for (row, cut) in (first..).zip(cuts).filter(|&(row, _)| found.ties[row] > 0) {
                let rank = order.rank(found.keys[row]);
                let kth = Kth { rank, better: found.better[row], ties: found.ties[row] };
                *cut = row_of(row).cut(resolved.segment(row).k, kth);
            }
        });
        Ok(cuts)
    }
}

/// Has threads call `write` for the pieces of all rows of `out`, with the number of the row and the index of
/// the piece's first element.
fn in_pieces<T: Send>(
    cpu: &Cpu,
    shape: Shape,
    out: &mut [T],
    write: impl Fn(usize, usize, &mut [T]) + Send + Sync,
) -> Result<(), Error> {
    let Shape { length, pitch, written, .. } = shape;
    let per_row = length.div_ceil(PIECE);
    let rows = out[..written].chunks_mut(pitch);
    let mut pieces = Vec::new();
    reserve(&mut pieces, rows.len() * per_row)?;
    pieces.extend(rows.flat_map(|row| row[..length].chunks_mut(PIECE)));
    let per_task = pieces.len().div_ceil(4 * cpu.threads());
    cpu.share(&mut pieces, written as u64, per_task, |first, pieces| {
        for (nth, piece) in (first..).zip(pieces) {
            write(nth / per_row, nth % per_row * PIECE, piece);
        }
    });
    Ok(())
}
