//! Runs PTX on the emulated GPU: the very text that the library ships, as the compiler has made it.
//!
//! A thread of the emulator executes a kernel instruction by instruction, so the compiler's work and the
//! inline assembly are tested without a GPU. It knows the instructions that the kernels consist of, by the
//! PTX ISA; for any other, [`Module::parse`] fails.
//!
//! ```
//! use cluster_topk_emulate::{Launch, Memory, Options, Schedule, Use, launch};
//! use cluster_topk_emulated_ptx::Module;
//!
//! let text = "
//! .visible .entry double(.param .align 8 .b8 double_param_0[8])
//! {
//!     .reg .b32 %r<3>;
//!     .reg .b64 %rd<2>;
//!     ld.param.b64 %rd1, [double_param_0+0];
//!     ld.global.u32 %r1, [%rd1];
//!     add.s32 %r2, %r1, %r1;
//!     st.global.u32 [%rd1], %r2;
//!     ret;
//! }";
//! let module = Module::parse(text)?;
//! let kernel = module.kernel("double").expect("it is there").clone();
//! let mut memory = Memory::new();
//! let number = memory.add("number", Use::Scratch, &21u32.to_le_bytes());
//! let parameter = memory.address(number).to_le_bytes();
//! let shape = Launch { blocks: 1, threads: 1, cluster_width: 1, shared_bytes: 0 };
//! launch(&mut memory, shape, Options::new(Schedule::nth(0)), move || kernel.run(&parameter)).expect("no fault");
//! assert_eq!(memory.bytes(number), 42u32.to_le_bytes());
//! # Ok::<(), cluster_topk_emulated_ptx::ParseError>(())
//! ```

mod arithmetic;
mod instruction;
mod parse;
mod path;
mod profile;
mod registers;
mod run;
mod text;

use instruction::{Instruction, Operation};
pub use profile::{Profile, profile};
use std::fmt;
use std::sync::Arc;

/// The kernels of a module.
#[derive(Clone, Debug)]
pub struct Module(Vec<Kernel>);

impl Module {
    /// Reads the text of a module.
    ///
    /// # Errors
    ///
    /// At a statement that is unknown.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        text::entries(text)?.iter().map(parse::kernel).collect::<Result<_, _>>().map(Self)
    }

    /// The kernel of this name.
    #[must_use]
    pub fn kernel(&self, name: &str) -> Option<&Kernel> {
        self.0.iter().find(|kernel| &*kernel.name == name)
    }
}

/// A kernel. Copies share the code.
#[derive(Clone)]
pub struct Kernel {
    name: Arc<str>,
    code: Arc<[Instruction]>,
    registers: usize,
    basic_blocks: usize,
    /// The marks of its stages: the number of the instruction that follows, and the name.
    stages: Arc<[(usize, Box<str>)]>,
    /// Bytes of its one parameter.
    pub parameter_bytes: usize,
    /// The most threads of a block: `.maxntid`.
    pub max_threads: u32,
    /// Blocks that a multiprocessor runs at once, as far as registers go: `.minnctapersm`.
    pub min_blocks: u32,
    /// The blocks of a cluster, if every launch has the same number: `.reqnctapercluster`.
    pub cluster_width: Option<u32>,
}

impl Kernel {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether each thread waits for the kernels before, by `griddepcontrol.wait`, before it does anything
    /// else.
    #[must_use]
    pub fn waits_first(&self) -> bool {
        matches!(
            self.code.first(),
            Some(Instruction { guard: (registers::ZERO, _), operation: Operation::WaitForPrevious, .. })
        )
    }

    /// Executes it as the thread that calls this, within a launch of the emulator. `parameter` has the bytes
    /// of its one parameter.
    pub fn run(&self, parameter: &[u8]) {
        run::run(self, parameter);
    }
}

impl fmt::Debug for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kernel").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A statement that is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    line: u32,
    what: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: unknown: {}", self.line, self.what)
    }
}

impl std::error::Error for ParseError {}
