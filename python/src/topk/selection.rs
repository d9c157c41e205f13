//! A call in plain numbers, and the request that it becomes.

use super::fill::element;
use super::rows::Rows;
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use cluster_topk::args::{Argument, DeferredSequence, Lowered};
use cluster_topk::{
    Index, Key, KeyType, Mask, NanOrder, PageTable, Request, Segments, max_keys_and_indices,
    min_keys_and_indices,
};

/// The types of indices.
pub(super) const INDICES: &[KeyType] = &[KeyType::I64, KeyType::I32, KeyType::U32];
/// The types of the words of a mask.
pub(super) const WORDS: &[KeyType] = &[KeyType::I32, KeyType::U32];

pub(super) struct Selection {
    pub(super) is_largest: bool,
    pub(super) nans: NanOrder,
    pub(super) keys: Buffer,
    pub(super) rows: Rows,
    pub(super) k: usize,
    pub(super) lengths: Option<Buffer>,
    pub(super) ks: Option<Buffer>,
    /// With the words of a row, unless all rows share it.
    pub(super) mask: Option<(Buffer, Option<usize>)>,
    /// With the entries of a row, and the size of a page.
    pub(super) pages: Option<(Buffer, usize, usize)>,
    pub(super) fill: Option<[[u8; 8]; 2]>,
    pub(super) values: Buffer,
    pub(super) indices: Buffer,
}

/// What is done with a request. It is no closure, since the request's type depends on the arrays.
pub(super) trait Action<'a, M: Addressed> {
    type Output;
    fn on<K: Key, S: Argument<'a, M>, O>(self, request: Request<'a, 'a, K, M, S, O>) -> Self::Output;
}

/// The parts of a request that hold integers of any type. The library erases these, so that they are compiled once for all keys.
struct Erased<'a, M: Addressed> {
    k: Lowered<'a, M>,
    mask: Option<Mask<'a, M>>,
    pages: Option<(PageTable<'a, M>, usize)>,
}

impl Selection {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs.
    pub(super) unsafe fn apply<'a, M: Addressed, A: Action<'a, M>>(&self, action: A) -> A::Output {
        macro_rules! read {
            ($buffer:expr, $T:ty) => {
                // SAFETY: the caller's promise; `with_type!` has chosen the type by the buffer.
                unsafe { M::read::<$T>($buffer) }
            };
        }
        let number = |each: Option<Buffer>, most: usize| match each {
            None => most.lower(),
            Some(each) => {
                with_type!(each.dtype, T in integers => DeferredSequence::new(read!(each, T)).bounds(0..=most).lower())
            }
        };
        let erased = Erased {
            k: number(self.ks, self.k),
            mask: self.mask.map(|(words, pitch)| {
                // Words with a sign have the same bits.
                let words = read!(words, u32);
                if let Some(pitch) = pitch { Mask::rows(words, pitch) } else { Mask::shared(words) }
            }),
            pages: self.pages.map(|(table, pitch, page_size)| {
                (with_type!(table.dtype, T in integers => PageTable::rows(read!(table, T), pitch)), page_size)
            }),
        };
        macro_rules! request {
            ($K:ident => $segments:expr) => {
                with_type!(self.keys.dtype, $K => with_type!(self.indices.dtype, I in [I64 i64, I32 i32, U32 u32] => {
                    let segments = $segments;
                    // SAFETY: the caller's promise; the values have the type of the keys.
                    unsafe { self.request::<$K, I, M, _, A>(segments, erased, action) }
                }))
            };
        }
        match self.rows {
            Rows::Pitched { count, length, pitch, stride } => {
                let length = number(self.lengths, length);
                request!(K => Segments::rows(read!(self.keys, K), count, length).pitch(pitch).element_stride(stride))
            }
            Rows::Axis { shape, stride } => {
                request!(K => Segments::axis(read!(self.keys, K), shape).element_stride(stride))
            }
        }
    }

    /// # Safety
    ///
    /// As for [`apply`](Self::apply); the outputs hold `K`s and `I`s.
    unsafe fn request<'a, K: Key, I: Index, M: Addressed, S: Argument<'a, M>, A: Action<'a, M>>(
        &self,
        segments: Segments<'a, K, M, S>,
        Erased { k, mask, pages }: Erased<'a, M>,
        action: A,
    ) -> A::Output {
        // SAFETY: the caller's promise.
        let values = unsafe { M::written::<K>(self.values) };
        // SAFETY: as above.
        let indices = unsafe { M::written::<I>(self.indices) };
        let select = if self.is_largest { max_keys_and_indices } else { min_keys_and_indices };
        let mut request = select(segments, k, values, indices).nan_order(self.nans);
        if let Some(mask) = mask {
            request = request.mask(mask);
        }
        if let Some((table, page_size)) = pages {
            request = request.paged(table, page_size);
        }
        if let Some([value, index]) = self.fill {
            request = request.fill_with(element(value), element(index));
        }
        action.on(request)
    }
}
