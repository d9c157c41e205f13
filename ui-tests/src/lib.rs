//! Compile-fail tests: code that must not compile, and the error messages that it must give.
//!
//! Each file in `tests/fail/<topic>/` contains one mistake, and the `.stderr` file next to it has the
//! expected message. A new file is found automatically. A new topic needs a line in [`TOPICS`], which a test
//! compares with the directories. The files in `tests/pass/` must compile and run.
//!
//! # Which mistakes `cargo check` finds
//!
//! `cargo check` reports an unsatisfied trait bound. It does not report a failed `const` assertion inside a
//! generic function, because the compiler evaluates that only when it generates code for the function. Even a
//! full build misses it if nothing calls the function.
//!
//! trybuild runs `cargo check` unless its set of cases includes a passing one, so the set that tests the
//! assertions includes one. [`TOPICS`] says which kind each topic is, and a test compares that with the
//! messages.
//!
//! `cargo check` does evaluate a `const` item in the caller's own code, such as
//! `const ROW: StaticBounds<0, 4096> = StaticBounds::new();`.
//!
//! # Running, and accepting new messages
//!
//! ```text
//! ui='cargo test -p cluster-topk-ui-tests -- --include-ignored'
//! $ui                                             # everything
//! $ui mistakes trybuild=k_form trybuild=pass/     # one topic
//! TRYBUILD=overwrite $ui                          # accept what the compiler says now
//! ```
//!
//! Keep `trybuild=pass/` in any filter. Without a passing case, trybuild runs only `cargo check`, and the
//! assertions do not fire. Review the changed messages before you commit them: each must tell the reader what
//! to write instead.
//!
//! Messages differ between compiler versions, so `tests/COMPILER` names the version that the `.stderr` files
//! come from. Accepting new messages updates that file. With any other version, the tests print a note and
//! skip the exact comparison. They still check that every mistake is rejected, with a message that contains
//! its topic's advice.

/// How the compiler finds a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// By a trait bound: `cargo check` reports it.
    ByBound,
    /// By a `const` assertion: reported when code is generated.
    ByAssertion,
    /// By the range of `i32`, in which constants and static bounds are written: `cargo check` reports it.
    ByRange,
}

impl Found {
    /// Returns the prefixes with which the first line of such an error may start.
    #[must_use]
    pub const fn first_lines(self) -> &'static [&'static str] {
        match self {
            Self::ByBound => &["error[E0277]: ", "error[E0271]: "],
            Self::ByAssertion => &["error[E0080]: evaluation panicked: "],
            Self::ByRange => &["error: literal out of range for `i32`", "error[E0080]: attempt to compute "],
        }
    }
}

/// One directory of mistakes.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    /// The directory under `tests/fail/`.
    pub name: &'static str,
    /// How the compiler finds these mistakes.
    pub found: Found,
    /// Text that every message of the topic must contain. It tells the user what to write instead.
    pub advice: &'static str,
}

macro_rules! topics {
    ($($name:ident $found:ident $advice:literal;)*) => {
        &[$(Topic { name: stringify!($name), found: Found::$found, advice: $advice }),*]
    };
}

/// Every topic, in the order in which a user builds a request.
pub const TOPICS: &[Topic] = topics! {
    illegal_pair      ByBound      "write GpuToGpu beside them, or Unspecified instead of them";
    unpaired          ByBound      "name both or neither: (NotGuaranteed, Unspecified), (RunToRun, Unspecified)";
    bare_token        ByBound      "a determinism and a tie-break are named together, within one tuple";
    axis_twice        ByBound      "name each axis at most once";
    not_a_token       ByBound      "one determinism (NotGuaranteed, RunToRun, GpuToGpu), one tie-break (Unspecified,";
    not_a_tuple       ByBound      "write a tuple of at most three tokens, one per axis, in any order";
    sealed            ByBound      "is a \"sealed trait\"";
    k_form            ByBound      "write an integer, `constant::<K>()`, `Deferred::new(&k)` or `DeferredSequence::new(&ks)`";
    size_form         ByBound      "write an integer, `constant::<N>()`, `Deferred::new(&size)` or `DeferredSequence::new(&sizes)`";
    count_form        ByBound      "write an integer or `constant::<N>()`";
    unbounded         ByBound      "add `.bounds(0..=max)` with a maximum known at run time, or `.static_bounds::<0, MAX>()`";
    deferred_element  ByBound      "use i8, i16, i32, i64, isize, u8, u16, u32, u64 or usize";
    static_bounds     ByAssertion  "`<LO, HI>`";
    negative_constant ByAssertion  "write `0 <= N` in `<N>`";
    beyond_limit      ByRange      "i32";
    key_type          ByBound      "keys are u8, i8, u16, i16, u32, i32, u64, i64, half::f16, half::bf16, f32 or f64";
    value_type        ByBound      "for anything else select indices";
    value_width       ByAssertion  "for a wider one select indices";
    logit_type        ByBound      "logits are f32, half::f16 or half::bf16";
    parameter_form    ByBound      "`DeferredSequence::new(&values)` for one per row";
    index_type        ByBound      "give an output buffer of u32, i32, u64, i64 or usize";
    without_indices   ByBound      "select indices by `max_indices`, `max_keys_and_indices`";
    one_output        ByBound      "set the pitch by `output_pitch`";
    mask_word         ByBound      "give `u32` or `i32` words";
    offset_form       ByBound      "write an integer, `Deferred::new(&offset)` or `DeferredSequence::new(&offsets)`";
    output_type       ByBound      "expected `";
    buffer            ByBound      "borrow";
    engine_memory     ByBound      "DeviceMemory";
    communicator      ByBound      "for buffers in device memory use `Nccl`, or `ThroughHost` around this communicator";
    target_list       ByBound      "`cluster_topk::env::targets`";
    backend_choice    ByBound      "write `ForceBaseline`, `ForceCluster` or `ForceGrid` of `cluster_topk::env`, or a `BackendOverride`";
    targets           ByAssertion  "make the environment `.lenient()`";
};
