//! Generates requests with a given shape and random options, which probe the limits of the GPU kernels.

use super::options::mask_width;
use super::{Case, FormKind, Shape, deferred_sizes, log_uniform, pick, rng};
use crate::key::TestKey;
use crate::request::{Form, Mask};
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

impl<K: TestKey> Case<K> {
    /// Returns a random case of the given shape. It is only for the GPU engine, because its mask may be
    /// shorter than a segment, which the CPU engine rejects.
    #[must_use]
    pub fn of_shape(seed: u64, shape: Shape) -> Self {
        let of_keys = &mut rng(seed);
        // What follows has random numbers of its own, so that it stays the same while a shape shrinks.
        let rng = &mut rng(!seed);
        let axis = FormKind::Axis { inner: shape.segments };
        let kind = pick(
            rng,
            &[FormKind::Rows, FormKind::Rows, FormKind::Rows, FormKind::Ragged, FormKind::Windows, axis],
        );
        let states_bound = rng.random_bool(0.6);
        let are_mixed = rng.random_bool(0.6);
        let is_mask_short = rng.random_bool(0.3);
        let has_an_end = rng.random_bool(0.4);

        let mut case = Self::with_any_options(seed, of_keys, kind, shape);
        if states_bound {
            case.state_bound(shape.row);
        }
        if kind == FormKind::Rows && case.request.row_starts.is_none() && states_bound && are_mixed {
            let length = |_| if of_keys.random_bool(0.7) { log_uniform(rng, shape.row) } else { shape.row };
            let lengths: Vec<usize> = (0..shape.segments).map(length).collect();
            case.set_sizes(deferred_sizes(&lengths, shape.row));
        }
        let hides_lengths = match kind {
            FormKind::Ragged | FormKind::Windows => true,
            FormKind::Rows => states_bound,
            FormKind::Axis { .. } => false,
        };
        if is_mask_short && hides_lengths {
            let width = mask_width(seed, shape.row);
            let words = 1 + log_uniform(rng, width);
            if let Some(mask) = &mut case.request.options.mask
                && words < width
            {
                shorten(mask, width, words);
            }
        }
        if has_an_end {
            case.add_keys_of_an_end(rng);
        }
        case
    }

    /// States `row` as the greatest length even if the host could do without: the sizes of rows are then
    /// deferred, and other segments have a `max_length`.
    fn state_bound(&mut self, row: usize) {
        match &mut self.request.form {
            Form::Rows { .. } => self.set_sizes(deferred_sizes(&self.layout().lengths(), row)),
            Form::Ragged { max_length, .. } | Form::Windows { max_length, .. } => {
                *max_length = Some(row as i64)
            }
            Form::Single | Form::Axis { .. } => {}
        }
    }

    /// Replaces keys by the least or the greatest there is. Kernels take the worst pattern for a key that is
    /// absent, and no bound lies before the best.
    fn add_keys_of_an_end(&mut self, rng: &mut ChaCha12Rng) {
        let top = 1 << (K::BITS - 1);
        let mut ends = [0, top - 1, top, u64::MAX].map(K::from_bits64);
        ends.sort_by(|&one, &other| one.order(other));
        let end = pick(rng, &[ends[0], ends[3]]);
        let share = pick(rng, &[0.01, 0.5, 0.99, 1.0]);
        self.keys.iter_mut().filter(|_| rng.random_bool(share)).for_each(|key| *key = end);
    }
}

/// Cuts each row of a mask from `width` words to `words`.
fn shorten(mask: &mut Mask, width: usize, words: usize) {
    mask.words = mask.words.chunks(width).flat_map(|row| &row[..words]).copied().collect();
    mask.pitch = mask.pitch.map(|_| words);
}
