//! Packed rows in host memory.

use super::{Packing, Shape, selection, spec};
use crate::args::{Argument, DeferredSequence};
use crate::cpu::filled;
use crate::env::{Engine, Env};
use crate::error::{BufferName, Error};
use crate::job::job;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::segments::Segments;
use crate::validate::{HostSegment, HostShape, long_enough};

job!(['o, K: Key, E: Engine<HostMemory>, R, A, D, B] Packing<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

impl<K: Key> Packing<'_, '_, K, HostMemory> {
    /// The [plan](crate::Job::plan) of one selection from all segments.
    ///
    /// # Errors
    ///
    /// Those of `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        self.segments().and_then(|_| env.engine.plan(&self.whole, &spec(env.contract)))
    }

    /// Selects on the engine of `env`, and packs on the CPU.
    ///
    /// # Errors
    ///
    /// Those of [`Request::run`](crate::Request::run), and [`Error::NotRagged`]. Nothing is written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let ((shape, segments, offsets), stride) = (self.segments()?, self.whole.element_stride);
        // A later class may fail, so the outputs are written last.
        let mut indices = filled(0u32, offsets[shape.segments])?;
        for lengths in shape.classes() {
            let class =
                || segments.iter().zip(&offsets).filter(|(one, _)| one.k > 0 && lengths.contains(&one.len));
            let listed = class().map(|(one, _)| (one.start / stride, one.start / stride + one.len, one.k));
            let (begins, ends, ks): (Vec<_>, Vec<_>, Vec<_>) = listed.collect();
            let Some(&pitch) = ks.iter().max() else { continue };
            let (windows, mut rows) =
                (Segments::windows(self.whole.keys, &begins, &ends), filled(0, ks.len() * pitch)?);
            let ks = DeferredSequence::new(&ks).bounds(0..=pitch).lower();
            env.engine.run(selection(&self.whole, windows, ks, &mut rows), &spec(env.contract))?;
            for ((segment, &first), row) in class().zip(rows.chunks(pitch)) {
                indices[first..][..segment.k].copy_from_slice(&row[..segment.k]);
            }
        }
        for (&HostSegment { start, k, .. }, &first) in segments.iter().zip(&offsets) {
            for (at, &index) in (first..).zip(&indices[first..][..k]) {
                self.keys_out[at] = self.whole.keys[start + index as usize * stride];
                self.indices_out[at] =
                    i64::from(index) + if self.are_global { (start / stride) as i64 } else { 0 };
            }
        }
        self.offsets_out.iter_mut().zip(offsets).for_each(|(to, offset)| *to = offset as i64);
        Ok(())
    }

    /// Checks the call. Returns its segments, each with the number of its items as `k`, and the offsets of their rows.
    fn segments(&self) -> Result<(Shape, Vec<HostSegment>, Vec<usize>), Error> {
        let (shape, resolved) = (self.checked()?, HostShape::resolve(&self.whole)?);
        let mut segments = filled(HostSegment { start: 0, len: 0, k: 0 }, shape.segments)?;
        let mut offsets = filled(0, shape.segments + 1)?;
        resolved.look_up(0, &mut segments);
        for (number, segment) in segments.iter_mut().enumerate() {
            segment.k = segment.k.min(segment.len);
            offsets[number + 1] = offsets[number] + segment.k;
        }
        long_enough(BufferName::KeysOut, offsets[shape.segments] as u128, self.keys_out.len())?;
        long_enough(BufferName::IndicesOut, offsets[shape.segments] as u128, self.indices_out.len())?;
        Ok((Shape { longest: resolved.max_size as usize, ..shape }, segments, offsets))
    }
}
