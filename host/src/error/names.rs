//! The names by which errors call buffers and arguments.

macro_rules! names {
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
pub(super) use names;

names! {
    /// The buffers of a request.
    BufferName {
        /// The keys read.
        Keys = "the key buffer",
        /// The values read.
        Values = "the value buffer",
        /// The segment offsets.
        Offsets = "the offset buffer",
        /// The first key of each segment.
        Begins = "the buffer of row begins",
        /// The end of each segment.
        Ends = "the buffer of row ends",
        /// The segment sizes.
        Sizes = "the buffer of lengths",
        /// The numbers of items to select.
        Ks = "the buffer of k",
        /// The numbers that are added to indices.
        IndexOffsets = "the buffer of index offsets",
        /// The mask of the keys that may be selected.
        Mask = "the mask",
        /// The page table that translates indices.
        PageTable = "the page table",
        /// The keys written.
        KeysOut = "the key output",
        /// The values written.
        ValuesOut = "the value output",
        /// The indices written.
        IndicesOut = "the index output",
        /// The k-th key of each segment.
        KthKeys = "the output of k-th keys",
        /// How many keys of each segment are better.
        BetterCounts = "the output of counts of better keys",
        /// How many keys of each segment tie with the k-th.
        TieCounts = "the output of counts of ties",
        /// The workspace, in bytes.
        Workspace = "the workspace",
        /// The scores of experts.
        Scores = "the buffer of scores",
        /// What is added to them.
        Bias = "the bias",
        /// The numbers of the selected experts.
        Experts = "the output of experts",
        /// Their weights.
        Weights = "the output of weights",
        /// The first key of each row.
        Starts = "the buffer of row starts",
        /// Which row of the mask each segment has.
        MaskRowMap = "the row map of the mask",
        /// Which row of the page table each segment has.
        PageTableRowMap = "the row map of the page table",
        /// The indices before offset and page table.
        RawIndices = "the output of raw indices",
        /// How many items each segment has.
        ItemCounts = "the output of counts of items",
        /// How many tokens are not padding.
        UnpaddedTokens = "the buffer of the number of unpadded tokens",
        /// The seeds of a draw.
        Seeds = "the buffer of seeds",
        /// Its positions.
        Positions = "the buffer of positions",
        /// Its temperatures.
        Temperatures = "the buffer of temperatures",
        /// Its min-p.
        MinPs = "the buffer of min-p",
        /// Its top-p.
        TopPs = "the buffer of top-p",
        /// The tokens drawn or selected.
        Tokens = "the output of tokens",
        /// The tokens that they are drawn from.
        Survivors = "the output of surviving tokens",
        /// Their probabilities.
        Probabilities = "the output of probabilities",
        /// The ids of lists or of a chunk.
        Ids = "the buffer of ids",
        /// The numbers that are added to them.
        IdOffsets = "the buffer of id offsets",
        /// The ids written.
        IdsOut = "the output of ids",
        /// The log-probabilities of the tokens drawn or selected.
        LogProbabilities = "the output of log-probabilities",
        /// The flags of the tokens that are padding.
        Padding = "the buffer of padding flags",
        /// The output of filtered logits.
        Filtered = "the output of filtered logits",
        /// The output of sparse rows, or of their flags.
        Sparse = "the output of sparse rows",
        /// The offsets of packed rows.
        OffsetsOut = "the output of offsets",
        /// The log-sum-exp of each row.
        LogSumExps = "the output of log-sum-exps",
    }
}

names! {
    /// The numbers of a request.
    ArgumentName {
        /// How many items to select.
        K = "k",
        /// How many keys a segment holds.
        SegmentSize = "the length",
        /// How many segments there are.
        SegmentCount = "the number of rows",
        /// The distance between output rows.
        OutputPitch = "the output pitch",
        /// The distance between rows of the key output, if it has a pitch of its own.
        KeysPitch = "the pitch of the key output",
        /// How many keys a page holds.
        PageSize = "the page size",
        /// How many experts a router has.
        Experts = "the number of experts",
        /// How many groups they lie in.
        Groups = "the number of groups",
        /// How many groups serve a token.
        BestGroups = "the number of groups that serve a token",
        /// How many tokens are routed.
        Tokens = "the number of tokens",
        /// The words of a row of the mask.
        MaskPitch = "the pitch of the mask",
        /// The entries of a row of the page table.
        PageTablePitch = "the pitch of the page table",
        /// An index as it would be written, after offset and page table.
        OutputIndex = "an output index",
        /// The sum of index and offset that a page table translates.
        PagedIndex = "a paged index",
        /// How many multiprocessors an engine plans for.
        Multiprocessors = "the number of multiprocessors",
        /// An entry of the mask's row map.
        MaskRow = "the mask row",
        /// An entry of the page table's row map.
        PageTableRow = "the page table row",
        /// What logits are divided by.
        Temperature = "the temperature",
        /// The least probability that survives, relative to the largest.
        MinP = "min-p",
        /// The share of the probability that survives.
        TopP = "top-p",
        /// The id of a merged item or of a token, as it would be written.
        Id = "an id",
        /// An index that a mask is made from.
        MaskedIndex = "an index of the mask",
        /// The number of rows that share a size.
        NextN = "next_n",
        /// Where a row begins.
        Start = "the start",
        /// Where a row ends.
        End = "the end",
    }
}

/// What follows the message about an output or its pitch, which may be too short only for the fill.
const FILL_ADVICE: &str = "; a `Request` fills each row up to `k`, unless it has `without_fill`";

impl BufferName {
    pub(super) const fn fill_advice(self) -> &'static str {
        match self {
            Self::KeysOut | Self::ValuesOut | Self::IndicesOut | Self::RawIndices => FILL_ADVICE,
            _ => "",
        }
    }
}

impl ArgumentName {
    pub(super) const fn fill_advice(self) -> &'static str {
        if matches!(self, Self::OutputPitch | Self::KeysPitch) { FILL_ADVICE } else { "" }
    }
}
