//! Copies a request's integer arrays to an engine's memory, and builds the call's arguments from them.

use super::numbers::{Stored, lower, lower_offset, with_int};
use crate::request::{Form, Int, Number, Request, StartsForm};
use cluster_topk::args::{Argument, LoweredArg};
use cluster_topk::memory::{Input, Memory};
use cluster_topk::request::WithIndices;
use cluster_topk::segments::WholeBuffer;
use cluster_topk::{Key, Mask, PageTable, Segments};

/// One buffer in the engine's memory for each integer array of a request. An array that the request does not
/// have is empty or `None`.
#[derive(Debug)]
pub(super) struct Buffers<B> {
    ks: B,
    /// Sizes, offsets or begins.
    form: B,
    ends: B,
    index_offsets: B,
    pages: B,
    row_starts: Option<B>,
    row_ends: Option<B>,
    page_rows: Option<B>,
    mask: Option<B>,
    mask_rows: Option<B>,
}

/// Segments of any form. Rows need a separate variant because their Rust type differs.
pub(super) enum AnySegments<'a, K: Key, M: Memory> {
    Rows(Segments<'a, K, M, LoweredArg<'a, M>>),
    Others(Segments<'a, K, M, WholeBuffer>),
}

/// The arguments of a call that do not depend on its keys. Their integer types are erased, so that the call
/// is compiled only once for all of these types.
#[derive(Clone, Copy)]
pub(super) struct Arguments<'a, M: Memory> {
    pub(super) k: LoweredArg<'a, M>,
    pub(super) mask: Option<Mask<'a, M>>,
    index_offsets: Option<LoweredArg<'a, M>>,
    /// The page table and the page size.
    pages: Option<(PageTable<'a, M>, usize)>,
}

impl<B> Buffers<B> {
    /// Creates each buffer by calling `store`. Its first argument is a seed for choices such as the buffer's
    /// alignment.
    pub(super) fn of(request: &Request, store: &dyn Fn(u64, Int, &[i128]) -> B) -> Self {
        fn wide<T: Copy + Into<i128>>(numbers: &[T]) -> Vec<i128> {
            numbers.iter().map(|&number| number.into()).collect()
        }
        let seed = request.seed;
        let (k_int, ks) = request.k.stored();
        let (form_int, form, ends) = request.form.stored();
        let (offset_int, offsets) =
            request.index_map.offset.as_ref().map_or((Int::U8, Vec::new()), Number::stored);
        let pages = request.index_map.pages.as_ref();
        let (page_int, entries) = pages.map_or((Int::U8, &[][..]), |pages| (pages.int, &pages.entries));
        let page_rows = pages.and_then(|pages| pages.row_map.as_ref());
        let mask = request.options.mask.as_ref();
        let mask_rows = mask.and_then(|mask| mask.row_map.as_ref());
        let (starts_int, page_rows_int) = match request.starts_form {
            StartsForm::Wide => (Int::I64, Int::I16),
            StartsForm::Narrow | StartsForm::WithEnds => (Int::I32, Int::I32),
            StartsForm::WideWithEnds => (Int::I64, Int::I64),
        };
        let row_ends = match (&request.form, &request.row_starts, request.starts_form) {
            (Form::Rows { size, .. }, Some(starts), StartsForm::WithEnds | StartsForm::WideWithEnds) => Some(
                Vec::from_iter(starts.iter().enumerate().map(|(row, start)| start + size.get(row) as i64)),
            ),
            _ => None,
        };
        Self {
            ks: store(seed, k_int, &ks),
            form: store(seed >> 2, form_int, &form),
            ends: store(seed >> 3, form_int, &ends),
            index_offsets: store(seed >> 4, offset_int, &offsets),
            pages: store(seed >> 4, page_int, entries),
            row_starts: request.row_starts.as_ref().map(|starts| store(seed >> 5, starts_int, &wide(starts))),
            row_ends: row_ends.map(|ends| store(seed >> 9, starts_int, &wide(&ends))),
            page_rows: page_rows.map(|rows| store(seed >> 6, page_rows_int, &wide(rows))),
            mask: mask.map(|mask| store(seed >> 7, Int::U32, &wide(&mask.words))),
            mask_rows: mask_rows.map(|rows| store(seed >> 8, Int::I32, &wide(rows))),
        }
    }

    /// Returns each buffer, with a name for failure messages.
    pub(super) fn named(&self) -> impl Iterator<Item = (&'static str, &B)> {
        let all = [
            ("numbers k", Some(&self.ks)),
            ("sizes, offsets or begins", Some(&self.form)),
            ("ends", Some(&self.ends)),
            ("offsets of indices", Some(&self.index_offsets)),
            ("entries of the page table", Some(&self.pages)),
            ("starts of rows", self.row_starts.as_ref()),
            ("ends of rows", self.row_ends.as_ref()),
            ("rows of the page table", self.page_rows.as_ref()),
            ("words of the mask", self.mask.as_ref()),
            ("rows of the mask", self.mask_rows.as_ref()),
        ];
        all.into_iter().filter_map(|(name, buffer)| Some((name, buffer?)))
    }
}

impl<B: Stored> Buffers<B> {
    /// Returns the segments of `request` over `keys`.
    pub(super) fn segments<'a, K: Key>(
        &'a self,
        request: &Request,
        keys: impl Input<'a, Elem = K, Memory = B::Memory>,
    ) -> AnySegments<'a, K, B::Memory> {
        let (segments, max_length) = match request.form {
            Form::Rows { count, ref size, pitch } => {
                let mut rows = Segments::rows(keys, count, lower(size, &self.form));
                // The keys may go on behind the rows, which several of deferred length allow only with a
                // pitch.
                let is_needed = count > 1 && matches!(size, Number::Deferred(..) | Number::Sequence(..));
                if let Some(pitch) = pitch.or(is_needed.then(|| size.upper())) {
                    rows = rows.pitch(pitch);
                }
                if let Some(starts) = &self.row_starts {
                    rows = match request.starts_form {
                        StartsForm::Wide | StartsForm::WideWithEnds => rows.starts(starts.get::<i64>()),
                        StartsForm::Narrow | StartsForm::WithEnds => rows.starts(starts.get::<i32>()),
                    };
                }
                if let Some(ends) = &self.row_ends {
                    rows = match request.starts_form {
                        StartsForm::WideWithEnds => rows.ends(ends.get::<i64>()),
                        _ => rows.ends(ends.get::<i32>()),
                    };
                }
                return AnySegments::Rows(rows.element_stride(request.stride));
            }
            Form::Single => (Segments::single(keys), None),
            Form::Axis { outer, length, inner } => (Segments::axis(keys, [outer, length, inner]), None),
            Form::Ragged { int, max_length, .. } => {
                (with_int!(int, T => Segments::ragged(keys, self.form.get::<T>())), max_length)
            }
            Form::Windows { int, max_length, .. } => {
                let (begins, ends) = (&self.form, &self.ends);
                (with_int!(int, T => Segments::windows(keys, begins.get::<T>(), ends.get::<T>())), max_length)
            }
        };
        let segments = match max_length {
            Some(max) => segments.max_length(max),
            None => segments,
        };
        AnySegments::Others(segments.element_stride(request.stride))
    }

    /// Returns the `k`, the mask and the index map of `request`.
    pub(super) fn arguments(&self, request: &Request) -> Arguments<'_, B::Memory> {
        let offset = request.index_map.offset.as_ref();
        Arguments {
            k: lower(&request.k, &self.ks),
            mask: self.mask(request),
            index_offsets: offset.map(|offset| lower_offset(offset, &self.index_offsets)),
            pages: self.pages(request),
        }
    }

    fn mask(&self, request: &Request) -> Option<Mask<'_, B::Memory>> {
        let words = self.mask.as_ref()?.get::<u32>();
        let mask = match request.options.mask.as_ref()?.pitch {
            Some(pitch) => Mask::rows(words, pitch),
            None => Mask::shared(words),
        };
        Some(match &self.mask_rows {
            Some(rows) => mask.row_map(rows.get::<i32>()),
            None => mask,
        })
    }

    fn pages(&self, request: &Request) -> Option<(PageTable<'_, B::Memory>, usize)> {
        let pages = request.index_map.pages.as_ref()?;
        let mut table = with_int!(pages.int, T => PageTable::rows(self.pages.get::<T>(), pages.pitch));
        if let Some(rows) = &self.page_rows {
            table = match request.starts_form {
                StartsForm::Wide => table.row_map(rows.get::<i16>()),
                StartsForm::WideWithEnds => table.row_map(rows.get::<i64>()),
                StartsForm::Narrow | StartsForm::WithEnds => table.row_map(rows.get::<i32>()),
            };
        }
        Some((table, pages.page_size))
    }
}

impl<'a, M: Memory> Arguments<'a, M> {
    /// Adds the index offsets and the page table to `call`.
    pub(super) fn with_index_map<'o, K: Key, S: Argument<'a, M>, O: WithIndices>(
        &self,
        mut call: cluster_topk::Request<'a, 'o, K, M, S, O>,
    ) -> cluster_topk::Request<'a, 'o, K, M, S, O> {
        if let Some(offsets) = self.index_offsets {
            call = call.index_offsets(offsets);
        }
        if let Some((table, page_size)) = self.pages {
            call = call.paged(table, page_size);
        }
        call
    }
}
