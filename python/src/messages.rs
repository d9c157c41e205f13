//! Rewords the library's error messages for Python users, with the Python names of the arguments and no Rust
//! syntax.

use cluster_topk::{ArgumentName, BufferName, Error};

/// What an error message needs to name a row, or that row's entry in a per-row argument.
#[derive(Clone, Copy, Default)]
pub(crate) struct RowLabels<'a> {
    /// The batch shape, which is the shape of an argument with one entry per row.
    pub(crate) shape: &'a [usize],
    /// Whether each row's length is exactly its entry in `lengths`, so that a message can name that entry.
    /// That is not the case with `ends`, or with a `next_n` above 1.
    pub(crate) are_lengths_given: bool,
}

impl<'a> RowLabels<'a> {
    pub(crate) const fn from_shape(shape: &'a [usize]) -> Self {
        Self { shape, are_lengths_given: false }
    }

    /// Converts a *segment*, the library's flat row-major number of a row, to an index for each batch
    /// dimension.
    fn unravel_index(self, mut segment: usize) -> Vec<usize> {
        let mut indices = vec![0; self.shape.len()];
        for (index, &length) in indices.iter_mut().zip(self.shape).rev() {
            *index = segment % length.max(1);
            segment /= length.max(1);
        }
        indices
    }

    /// Names a row's entry in the argument `name`, for example `lengths[1, 0]`.
    pub(crate) fn entry_label(self, name: &str, segment: Option<usize>) -> String {
        match segment {
            Some(segment) if !self.shape.is_empty() => format!("{name}{:?}", self.unravel_index(segment)),
            _ => name.into(),
        }
    }

    /// Names a row, for example "row 3" or "row [1, 0]".
    fn row_label(self, segment: Option<usize>) -> String {
        match segment {
            None => "a row".into(),
            Some(segment) if self.shape.len() > 1 => format!("row {:?}", self.unravel_index(segment)),
            Some(segment) => format!("row {segment}"),
        }
    }

    /// Names the value that an error is about, using the Python argument's name where there is one.
    fn argument_label(self, argument: ArgumentName, segment: Option<usize>) -> String {
        let row = self.row_label(segment);
        let name = match argument {
            ArgumentName::K if segment.is_some() => "ks",
            ArgumentName::SegmentSize if segment.is_some() && self.are_lengths_given => "lengths",
            ArgumentName::SegmentSize => return format!("the length of {row}"),
            ArgumentName::OutputIndex => {
                return format!("after index_offsets and page_table, an index of {row}");
            }
            ArgumentName::PagedIndex => return format!("with its index_offsets, an index of {row}"),
            ArgumentName::Id => "an id with its offset",
            ArgumentName::Start => "starts",
            ArgumentName::End => "ends",
            ArgumentName::PageSize => "page_size",
            ArgumentName::Groups => "groups",
            ArgumentName::BestGroups => "best_groups",
            ArgumentName::MaskRow => "mask_rows",
            ArgumentName::PageTableRow => "page_rows",
            ArgumentName::Temperature => "temperature",
            ArgumentName::MinP => "min_p",
            ArgumentName::TopP => "top_p",
            other => return other.to_string(),
        };
        self.entry_label(name, segment)
    }
}

/// Returns the message of the Python exception for `error`.
pub(crate) fn error_message(error: &Error, rows: RowLabels<'_>) -> String {
    match *error {
        Error::OutOfBounds { argument, segment, lo, hi, value } => {
            let explanation = match argument {
                ArgumentName::SegmentSize if segment.is_some() => ", which x and any max_length allow",
                // The lower bound of `ks` is 1 only if `max_k` is less than the vocabulary size. See
                // `jobs::min_allowed_k`.
                ArgumentName::K if segment.is_some() && lo == 1 => {
                    ", which max_k allows. To turn top-k off for a row, leave max_k out"
                }
                ArgumentName::OutputIndex => ", which the dtype of the indices holds",
                ArgumentName::PagedIndex => ", which page_table covers",
                _ => "",
            };
            format!(
                "{} is {value}: it must be from {lo} to {hi}{explanation}",
                rows.argument_label(argument, segment)
            )
        }
        Error::BadBounds { argument: ArgumentName::SegmentSize, hi, .. } => {
            format!("max_length, or the length of a row, is {hi}: it must be at most {}", i32::MAX)
        }
        Error::BadBounds { argument, hi, .. } => {
            format!("{} is {hi}: it must be from 0 to {}", rows.argument_label(argument, None), i32::MAX)
        }
        Error::BadParameter { argument, segment, required, ref value } => {
            format!("{} is {value}: it must {required}", rows.argument_label(argument, segment))
        }
        // The output for the values can be too short only if the caller has passed a small `size` to
        // `topk_packed`.
        Error::BufferTooShort { buffer: BufferName::KeysOut, required, given } => {
            format!("size is {given}: it must be at least {required}, the number of items")
        }
        Error::BufferTooShort { buffer: BufferName::Mask, required, given } => {
            short_mask_message(required, given)
        }
        Error::PitchTooSmall { argument: ArgumentName::MaskPitch, required, given } => {
            short_mask_message(required.into(), given.into())
        }
        Error::PitchTooSmall { argument: ArgumentName::PageTablePitch, required, given } => format!(
            "page_table is too short: its last dimension is {given}, and must be at least {required} for \
             the longest row"
        ),
        Error::OffsetsNotMonotone { segment, start, end } => {
            format!(
                "offsets[{segment}] is {start} and offsets[{}] is {end}: they must not decrease",
                segment + 1
            )
        }
        Error::OffsetOutOfRange { index, offset, limit } => {
            format!("offsets[{index}] is {offset}: it must be from 0 to {limit}, the length of x")
        }
        Error::WindowOutOfRange { segment, begin, end, limit } => format!(
            "{} begins at {begin} and ends at {end}: both must be from 0 to {limit}",
            rows.row_label(Some(segment))
        ),
        Error::IllegalContract { contract } => format!(
            "determinism is '{}', but the tie_break '{}' requires gpu_to_gpu",
            contract.determinism.word(),
            contract.tie_break.word()
        ),
        Error::NotPrimaryContext => {
            "the current stream belongs to another context than the primary one of the arrays' device, such \
             as a green context: use a stream of the primary context"
                .into()
        }
        Error::NotPrepared => {
            "the stream is being captured and these kernels are not loaded yet: make the same call once \
             before the capture, or call `prepare`"
                .into()
        }
        Error::PerThreadStream { .. } => {
            "the current stream is the per-thread default stream, which is another stream on each thread: \
             create a stream"
                .into()
        }
        Error::NoDriver => "no CUDA driver was found on this machine".into(),
        _ => error.to_string(),
    }
}

fn short_mask_message(required: u128, given: u128) -> String {
    format!(
        "mask is too short: its last dimension is {given}, and must be at least {required}, a word for \
         every 32 keys of a row"
    )
}
