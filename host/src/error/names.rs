//! The names of buffers and arguments in error messages.

/// Defines an enum whose `Display` implementation prints the text that is given for each variant.
macro_rules! define_name_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum $name { $($(#[$variant_doc])* $variant,)* }
        impl core::fmt::Display for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                f.write_str(match self { $(Self::$variant => $text,)* })
            }
        }
    };
}
pub(super) use define_name_enum;

define_name_enum! {
    /// Identifies the buffer to which an error refers.
    BufferName {
        /// The input keys.
        Keys = "the key buffer",
        /// The input payloads.
        Values = "the value buffer",
        /// The segment offsets.
        Offsets = "the offset buffer",
        /// The position at which each segment begins.
        Begins = "the buffer of row begins",
        /// The position at which each segment ends.
        Ends = "the buffer of row ends",
        /// The segment lengths.
        Sizes = "the buffer of lengths",
        /// The values of `k`.
        Ks = "the buffer of k",
        /// The offsets that are added to the output indices.
        IndexOffsets = "the buffer of index offsets",
        /// The mask of the keys that may be selected.
        Mask = "the mask",
        /// The page table that translates indices.
        PageTable = "the page table",
        /// The output keys.
        KeysOut = "the key output",
        /// The output payloads.
        ValuesOut = "the value output",
        /// The output indices.
        IndicesOut = "the index output",
        /// The k-th key of each segment.
        KthKeys = "the output of k-th keys",
        /// The number of keys in each segment that are better than the k-th key.
        BetterCounts = "the output of counts of better keys",
        /// The number of keys in each segment that equal the k-th key.
        TieCounts = "the output of counts of ties",
        /// The workspace. Its size is counted in bytes.
        Workspace = "the workspace",
        /// The router's scores or logits.
        Scores = "the buffer of scores",
        /// The router's per-expert bias.
        Bias = "the bias",
        /// The indices of the selected experts.
        Experts = "the output of experts",
        /// The weights of the selected experts.
        Weights = "the output of weights",
        /// The start position within each row.
        Starts = "the buffer of row starts",
        /// The map from segments to rows of the mask.
        MaskRowMap = "the row map of the mask",
        /// The map from segments to rows of the page table.
        PageTableRowMap = "the row map of the page table",
        /// The output indices before offsets and the page table are applied.
        RawIndices = "the output of raw indices",
        /// The number of items that were selected from each segment.
        ItemCounts = "the output of counts of items",
        /// The number of tokens that are not padding.
        UnpaddedTokens = "the buffer of the number of unpadded tokens",
        /// The sampling seeds.
        Seeds = "the buffer of seeds",
        /// The sampling positions.
        Positions = "the buffer of positions",
        /// The temperatures.
        Temperatures = "the buffer of temperatures",
        /// The min-p thresholds.
        MinPs = "the buffer of min-p",
        /// The top-p thresholds.
        TopPs = "the buffer of top-p",
        /// The sampled or selected tokens.
        Tokens = "the output of tokens",
        /// The tokens that survive the sampling filters.
        Survivors = "the output of surviving tokens",
        /// The probabilities of the surviving tokens.
        Probabilities = "the output of probabilities",
        /// The input ids of lists, chunks or tokens.
        Ids = "the buffer of ids",
        /// The offsets that are added to the ids.
        IdOffsets = "the buffer of id offsets",
        /// The output ids.
        IdsOut = "the output of ids",
        /// The log-probabilities of the sampled or selected tokens.
        LogProbabilities = "the output of log-probabilities",
        /// The flags that mark padding tokens.
        Padding = "the buffer of padding flags",
        /// The output of filtered logits.
        Filtered = "the output of filtered logits",
        /// The output of a sparsification: the sparse rows, or the flags that mark their selected keys.
        Sparse = "the output of sparse rows",
        /// The offsets of packed rows.
        OffsetsOut = "the output of offsets",
        /// The log-sum-exp of each row.
        LogSumExps = "the output of log-sum-exps",
    }
}

define_name_enum! {
    /// Identifies the numeric argument to which an error refers.
    ArgumentName {
        /// The number of items to select.
        K = "k",
        /// The length of a segment.
        SegmentSize = "the length",
        /// The number of segments.
        SegmentCount = "the number of rows",
        /// The row stride of the outputs.
        OutputPitch = "the output pitch",
        /// The row stride of the key output, if it was set separately.
        KeysPitch = "the pitch of the key output",
        /// The number of keys per page.
        PageSize = "the page size",
        /// The number of experts of a router.
        Experts = "the number of experts",
        /// The number of expert groups.
        Groups = "the number of groups",
        /// The number of groups that each token selects.
        BestGroups = "the number of groups that serve a token",
        /// The number of tokens to route.
        Tokens = "the number of tokens",
        /// The number of words per row of the mask.
        MaskPitch = "the pitch of the mask",
        /// The number of entries per row of the page table.
        PageTablePitch = "the pitch of the page table",
        /// An output index, after the offset and the page table are applied.
        OutputIndex = "an output index",
        /// An index plus its offset, before the page table translates it.
        PagedIndex = "a paged index",
        /// The number of SMs for which an engine plans.
        Multiprocessors = "the number of multiprocessors",
        /// An entry of the mask's row map.
        MaskRow = "the mask row",
        /// An entry of the page table's row map.
        PageTableRow = "the page table row",
        /// The sampling temperature.
        Temperature = "the temperature",
        /// The min-p threshold.
        MinP = "min-p",
        /// The top-p threshold.
        TopP = "top-p",
        /// The id of a merged item or of a token, after any offset is added.
        Id = "an id",
        /// An index in the list from which a `MaskBits` is built.
        MaskedIndex = "an index of the mask",
        /// The number of adjacent rows that share one length.
        NextN = "next_n",
        /// The start position within a row.
        Start = "the start",
        /// The end position within a row.
        End = "the end",
    }
}

/// The hint that is appended to an error about a short output or a small output pitch, because the extra
/// space may be needed only for padding.
const FILL_ADVICE: &str = "; a `Request` fills each row up to `k`, unless it has `without_fill`";

impl BufferName {
    /// Returns [`FILL_ADVICE`] for an output that is padded, and otherwise an empty string.
    pub(super) const fn fill_advice(self) -> &'static str {
        match self {
            Self::KeysOut | Self::ValuesOut | Self::IndicesOut | Self::RawIndices => FILL_ADVICE,
            _ => "",
        }
    }
}

impl ArgumentName {
    /// Returns [`FILL_ADVICE`] for an output pitch, and otherwise an empty string.
    pub(super) const fn fill_advice(self) -> &'static str {
        if matches!(self, Self::OutputPitch | Self::KeysPitch) { FILL_ADVICE } else { "" }
    }
}
