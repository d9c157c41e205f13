//! Decodes a kernel's PTX statements into [`Instruction`]s, and resolves its registers and labels.

use crate::instruction::{
    Binary, Comparison, Instruction, Memory, Operation, Shuffle, Source, Special, Target, Type, Unary,
};
use crate::registers::{ZERO, assign_slots};
use crate::text::{Entry, Statement, StatementKind, statements};
use crate::{Kernel, ParseError};
use cluster_topk_emulate::Scope;
use cluster_topk_emulate::device::Vote;
use foldhash::{HashMap, HashMapExt};
use std::collections::BTreeSet;

/// The symbol for dynamic shared memory. It has address 0, like the kernel's parameter in its own state
/// space.
const SHARED_MEMORY: &str = "gpu_launch_sized_workgroup_mem";

/// The start of the comment with which the device code marks a stage. The stage's name follows.
const STAGE_MARK: &str = "// stage: ";

/// Parses one `.entry` into a kernel.
pub(crate) fn kernel(entry: &Entry<'_>) -> Result<Kernel, ParseError> {
    let statements = statements(entry.body, entry.line);
    let names = Names::of(&statements)?;
    let mut code = Vec::new();
    for Statement { line, what } in &statements {
        let StatementKind::Words(name, operands) = what else { continue };
        if name.starts_with('.') || name.starts_with('$') {
            continue;
        }
        let error = || ParseError { line: *line, what: format!("{name} {}", operands.join(", ")) };
        code.push(names.instruction(name, operands, *line).ok_or_else(error)?);
    }
    let is_branch = |at: &usize| {
        matches!(code[*at].operation, Operation::Branch(_) | Operation::BranchTable(..) | Operation::Return)
    };
    let behind_branches = (0..code.len()).filter(is_branch).map(|at| at + 1);
    let firsts: BTreeSet<_> = behind_branches.chain(names.labels.values().copied()).chain([0]).collect();
    (1..).zip(firsts.range(..code.len())).for_each(|(block, &at)| code[at].starts_block = block);
    // The number behind a word of the head: the first of several.
    let number = |word: &str| {
        let behind = entry.head.split_once(word)?.1.trim_start();
        behind.split(|other: char| !other.is_ascii_digit()).next()?.parse::<u32>().ok()
    };
    let stage = |(line, text): (u32, &str)| {
        let name = text.trim().strip_prefix(STAGE_MARK)?;
        Some((code.partition_point(|instruction| instruction.line < line), name.into()))
    };
    Ok(Kernel {
        stages: (entry.line..).zip(entry.body.lines()).filter_map(stage).collect(),
        name: entry.name.into(),
        code: code.into(),
        registers: names.slots.values().max().map_or(1, |&last| usize::from(last) + 1),
        basic_blocks: firsts.len(),
        parameter_bytes: number("[").unwrap_or(0) as usize,
        max_threads: number(".maxntid").unwrap_or(1024),
        min_blocks: number(".minnctapersm").unwrap_or(1),
        cluster_width: number(".reqnctapercluster"),
    })
}

/// What the names in a body stand for.
struct Names<'t> {
    /// By what comes before the number of a register, its bits.
    widths: HashMap<&'t str, u8>,
    slots: HashMap<&'t str, u16>,
    /// The number of the instruction that follows.
    labels: HashMap<&'t str, usize>,
    tables: HashMap<&'t str, Box<[usize]>>,
}

impl<'t> Names<'t> {
    fn of(statements: &[Statement<'t>]) -> Result<Self, ParseError> {
        let mut names = Self {
            widths: HashMap::new(),
            slots: HashMap::new(),
            labels: HashMap::new(),
            tables: HashMap::new(),
        };
        let (mut next, mut last_label) = (0, "");
        let mut targets: HashMap<&str, Vec<&str>> = HashMap::new();
        for Statement { line, what } in statements {
            match what {
                StatementKind::Label(label) => {
                    names.labels.insert(label, next);
                    last_label = label;
                }
                StatementKind::Words(".branchtargets", all) => {
                    targets.entry(last_label).or_default().extend(all)
                }
                // A table has a line for each of its labels, behind its own label.
                StatementKind::Words(label, _) if label.starts_with('$') => {
                    targets.entry(last_label).or_default().push(label.trim_end_matches(','));
                }
                StatementKind::Words(".reg", words) => {
                    let error = || ParseError { line: *line, what: words.join(" ") };
                    let (of, name) = words
                        .first()
                        .and_then(|word| word.split_once(char::is_whitespace))
                        .ok_or_else(error)?;
                    let of = Type::from_name(&of[1..]).ok_or_else(error)?;
                    let name = name.trim().split('<').next().unwrap_or_default();
                    names.widths.insert(name, of.bits as u8);
                }
                StatementKind::Words(name, _) if name.starts_with('.') => {}
                StatementKind::Words(..) => next += 1,
            }
        }
        names.slots = assign_slots(statements, |word| names.widths.contains_key(file(word)))
            .ok_or_else(|| ParseError { line: 0, what: "so many registers at once".into() })?;
        for (table, targets) in targets {
            let found: Option<Box<[usize]>> =
                targets.iter().map(|label| names.labels.get(label).copied()).collect();
            let found =
                found.ok_or_else(|| ParseError { line: 0, what: format!("the targets of {table}") })?;
            names.tables.insert(table, found);
        }
        Ok(names)
    }

    fn register(&self, name: &str) -> Option<Target> {
        Some(Target { bits: *self.widths.get(file(name))?, register: *self.slots.get(name)? })
    }

    fn source(&self, word: &str) -> Option<Source> {
        if let Some(Target { register, .. }) = self.register(word) {
            return Some(Source { register, number: 0 });
        }
        let number = match word.strip_prefix("0f").or_else(|| word.strip_circumfix("0x", 'U')) {
            _ if word == SHARED_MEMORY || word.ends_with("_param_0") => 0,
            Some(bits) => u64::from_str_radix(bits, 16).ok()?,
            None => word.parse::<i128>().ok()? as u64,
        };
        Some(Source { register: ZERO, number })
    }

    fn address(&self, word: &str) -> Option<Source> {
        let word = word.strip_circumfix('[', ']')?;
        let (base, offset) = word.split_once('+').unwrap_or((word, "0"));
        let Source { register, number } = self.source(base)?;
        Some(Source { register, number: number.wrapping_add_signed(offset.parse().ok()?) })
    }

    /// The words in braces, or the one there is.
    fn list<T>(&self, word: &str, of: impl Fn(&str) -> Option<T>) -> Option<Box<[T]>> {
        let word = word.strip_circumfix('{', '}').unwrap_or(word);
        word.split(',').map(|word| of(word.trim())).collect()
    }

    fn instruction(&self, name: &str, words: &[&str], line: u32) -> Option<Instruction> {
        if let Some(guard) = name.strip_prefix('@') {
            // The instruction's name is the first word behind the guard.
            let (guard, value) = guard.strip_prefix('!').map_or((guard, true), |guard| (guard, false));
            let (name, first) =
                words.first()?.split_once(char::is_whitespace).unwrap_or((words.first()?, ""));
            let mut words = words.to_vec();
            words[0] = first.trim();
            let guard = (self.register(guard)?.register, value);
            return Some(Instruction {
                guard,
                operation: self.operation(name, &words)?.specialized(),
                line,
                starts_block: 0,
            });
        }
        Some(Instruction {
            guard: (ZERO, false),
            operation: self.operation(name, words)?.specialized(),
            line,
            starts_block: 0,
        })
    }

    fn operation(&self, name: &str, words: &[&str]) -> Option<Operation> {
        let target = |at: usize| self.register(words.get(at)?);
        let source = |at: usize| self.source(words.get(at)?);
        let address = |at: usize| self.address(words.get(at)?);
        let label = |at: usize| self.labels.get(words.get(at)?).copied();
        let (first, rest) = name.split_once('.').unwrap_or((name, ""));
        let last = rest.rsplit('.').next().unwrap_or_default();
        let of = Type::from_name(last);
        Some(match name {
            "bra" | "bra.uni" => Operation::Branch(label(0)?),
            "brx.idx" => Operation::BranchTable(source(0)?, self.tables.get(words.get(1)?)?.clone()),
            "ret" => Operation::Return,
            "bar.sync" if words == ["0"] => Operation::BlockSync,
            "bar.red.or.pred" if words.get(1) == Some(&"0") => Operation::BlockAny(target(0)?, source(2)?),
            "bar.red.and.pred" if words.get(1) == Some(&"0") => Operation::BlockAll(target(0)?, source(2)?),
            "bar.warp.sync" => Operation::WarpSync(source(0)?),
            "barrier.cluster.arrive.aligned" => Operation::ClusterArrive,
            "barrier.cluster.arrive.relaxed.aligned" => Operation::ClusterArriveRelaxed,
            "barrier.cluster.wait.aligned" => Operation::ClusterWait,
            "fence.acq_rel.cluster" => Operation::Fence(Scope::Cluster),
            "fence.acq_rel.gpu" => Operation::Fence(Scope::Device),
            "fence.proxy.async.shared::cta" => Operation::FenceProxyAsync,
            "griddepcontrol.wait" => Operation::WaitForPrevious,
            "mapa.shared::cluster.u32" => Operation::MapShared(target(0)?, [source(1)?, source(2)?]),
            "cvta.to.shared.u64" | "cvta.shared.u64" => Operation::Move(target(0)?, source(1)?),
            "vote.sync.ballot.b32" => Operation::Vote(Vote::Ballot, target(0)?, [source(1)?, source(2)?]),
            "vote.sync.all.pred" => Operation::Vote(Vote::All, target(0)?, [source(1)?, source(2)?]),
            "redux.sync.add.s32" => Operation::Vote(Vote::Add, target(0)?, [source(1)?, source(2)?]),
            "redux.sync.min.u32" => Operation::Vote(Vote::Min, target(0)?, [source(1)?, source(2)?]),
            "redux.sync.max.u32" => Operation::Vote(Vote::Max, target(0)?, [source(1)?, source(2)?]),
            "shfl.sync.idx.b32" | "shfl.sync.up.b32" | "shfl.sync.bfly.b32" => {
                let from = match &rest[5..7] {
                    "id" => Shuffle::Lane,
                    "up" => Shuffle::Below,
                    _ => Shuffle::Xor,
                };
                Operation::Shuffle(from, target(0)?, [source(1)?, source(2)?, source(4)?])
            }
            "mbarrier.init.shared.b64" => Operation::BarrierInit(address(0)?, source(1)?),
            "mbarrier.arrive.shared.b64" => Operation::BarrierArrive(address(1)?),
            "mbarrier.arrive.expect_tx.shared.b64" => Operation::BarrierArriveExpect(address(1)?, source(2)?),
            "mbarrier.try_wait.parity.shared.b64" => {
                Operation::BarrierTryWait(target(0)?, address(1)?, source(2)?)
            }
            "cp.async.bulk.shared::cluster.global.mbarrier::complete_tx::bytes" => {
                Operation::BulkCopy(address(0)?, address(1)?, source(2)?, address(3)?)
            }
            "fma.rn.f32" | "fma.rn.sat.f32" => Operation::FusedMultiplyAdd(
                target(0)?,
                [source(1)?, source(2)?, source(3)?],
                name.contains("sat"),
            ),
            "dp4a.u32.u32" => Operation::AddByteProducts(target(0)?, [source(1)?, source(2)?, source(3)?]),
            "rcp.rn.f32" => {
                Operation::Binary(Binary::Divide, of?, target(0)?, [self.source("0f3F800000")?, source(1)?])
            }
            "rcp.approx.ftz.f32" => Operation::Unary(Unary::Reciprocal, of?, target(0)?, source(1)?),
            "cp.async.cg.shared.global" if words.get(2) == Some(&"16") => {
                Operation::Copy(address(0)?, address(1)?)
            }
            "cp.async.commit_group" => Operation::CommitCopies,
            "cp.async.wait_group" => Operation::WaitForCopies(source(0)?),
            "prefetch.global.L1" => Operation::Prefetch(address(0)?),
            "cp.async.bulk.prefetch.L2.global" => Operation::BulkPrefetch(address(0)?, source(1)?),
            "ld.relaxed.gpu.global.u32" => Operation::LoadRelaxed(of?, target(0)?, address(1)?),
            _ => match first {
                "mov" => self.moved(of, words)?,
                "selp" => Operation::Select(target(0)?, [source(1)?, source(2)?, source(3)?]),
                "setp" => Operation::Compare(
                    comparison(rest.split('.').next()?)?,
                    of?,
                    target(0)?,
                    [source(1)?, source(2)?],
                ),
                "not" => Operation::Unary(Unary::Not, of?, target(0)?, source(1)?),
                "neg" => Operation::Unary(Unary::Negate, of?, target(0)?, source(1)?),
                "abs" => Operation::Unary(Unary::Absolute, of?, target(0)?, source(1)?),
                "popc" => Operation::Unary(Unary::CountOnes, of?, target(0)?, source(1)?),
                "brev" => Operation::Unary(Unary::ReverseBits, of?, target(0)?, source(1)?),
                "clz" => Operation::Unary(Unary::LeadingZeros, of?, target(0)?, source(1)?),
                "bfind" if rest == "u32" => Operation::Unary(Unary::HighestBit, of?, target(0)?, source(1)?),
                "mad" => Operation::MultiplyAdd(target(0)?, [source(1)?, source(2)?, source(3)?]),
                "shf" if rest == "l.wrap.b32" => {
                    Operation::FunnelShiftLeft(target(0)?, [source(1)?, source(2)?, source(3)?])
                }
                "prmt" if rest == "b32" => {
                    Operation::Permute(target(0)?, [source(1)?, source(2)?, source(3)?])
                }
                "bfe" => Operation::ExtractBits(of?, target(0)?, [source(1)?, source(2)?, source(3)?]),
                "cvt" => {
                    let to = rest.rsplit('.').nth(1).and_then(Type::from_name)?;
                    Operation::Convert(to, of?, target(0)?, source(1)?)
                }
                "ld" if rest.starts_with("param.") => {
                    let offset =
                        words.get(1)?.strip_suffix(']')?.split_once('+').map_or("0", |(_, offset)| offset);
                    Operation::LoadParameter(of?, target(0)?, offset.parse().ok()?)
                }
                "ld" => {
                    let targets = self.list(words.first()?, |word| self.register(word))?;
                    Operation::Load(memory(rest)?, of?, targets, address(1)?)
                }
                "st" => {
                    let sources = self.list(words.get(1)?, |word| self.source(word))?;
                    Operation::Store(memory(rest)?, of?, address(0)?, sources)
                }
                "atom" => Operation::AtomicAdd(
                    memory(atomic(rest)?.1)?,
                    atomic(rest)?.0,
                    of?,
                    Some(target(0)?),
                    address(1)?,
                    source(2)?,
                ),
                "red" => Operation::AtomicAdd(
                    memory(atomic(rest)?.1)?,
                    atomic(rest)?.0,
                    of?,
                    None,
                    address(0)?,
                    source(1)?,
                ),
                _ => Operation::Binary(binary(first, rest)?, of?, target(0)?, [source(1)?, source(2)?]),
            },
        })
    }

    fn moved(&self, of: Option<Type>, words: &[&str]) -> Option<Operation> {
        let &[to, from] = words else { return None };
        let part = |count: usize| Some(of?.bits / count as u32);
        if to.starts_with('{') {
            let parts =
                self.list(to, |word| if word == "_" { Some(None) } else { self.register(word).map(Some) })?;
            let bits = part(parts.len())?;
            return Some(Operation::Unpack(parts, self.source(from)?, bits));
        }
        if from.starts_with('{') {
            let parts = self.list(from, |word| self.source(word))?;
            let bits = part(parts.len())?;
            return Some(Operation::Pack(self.register(to)?, parts, bits));
        }
        let special = match from {
            "%tid.x" => Special::ThreadIndex,
            "%ctaid.x" => Special::BlockIndex,
            "%nctaid.x" => Special::Blocks,
            "%laneid" => Special::Lane,
            "%lanemask_lt" => Special::LanesBelow,
            "%clusterid.x" => Special::ClusterIndex,
            "%cluster_ctarank" => Special::ClusterRank,
            "%cluster_nctarank" => Special::ClusterWidth,
            "%clock" => return Some(Operation::Clock(self.register(to)?)),
            _ => return Some(Operation::Move(self.register(to)?, self.source(from)?)),
        };
        Some(Operation::Special(self.register(to)?, special))
    }
}

/// What comes before the number in a register's name.
fn file(name: &str) -> &str {
    name.trim_end_matches(|digit: char| digit.is_ascii_digit())
}

/// The scope of an atomic addition, and its memory.
fn atomic(rest: &str) -> Option<(Scope, &str)> {
    let rest = rest.strip_circumfix("relaxed.", ".add.u32")?;
    let (scope, memory) = rest.split_once('.')?;
    let scope = match scope {
        "cta" => Scope::Block,
        "cluster" => Scope::Cluster,
        "gpu" => Scope::Device,
        _ => return None,
    };
    Some((scope, memory))
}

fn memory(rest: &str) -> Option<Memory> {
    match rest.split('.').next()? {
        "global" => Some(Memory::Global),
        "shared" => Some(Memory::Shared),
        "shared::cluster" => Some(Memory::Cluster),
        _ => None,
    }
}

fn comparison(name: &str) -> Option<Comparison> {
    Some(match name {
        "eq" => Comparison::Equal,
        "ne" => Comparison::NotEqual,
        "gtu" => Comparison::GreaterOrNan,
        "lt" => Comparison::Less,
        "le" => Comparison::LessOrEqual,
        "gt" => Comparison::Greater,
        "ge" => Comparison::GreaterOrEqual,
        "equ" => Comparison::EqualOrNan,
        "ltu" => Comparison::LessOrNan,
        "leu" => Comparison::LessOrEqualOrNan,
        "geu" => Comparison::GreaterOrEqualOrNan,
        "neu" => Comparison::NotEqualOrNan,
        "num" => Comparison::NoNan,
        "nan" => Comparison::Nan,
        _ => return None,
    })
}

fn binary(first: &str, rest: &str) -> Option<Binary> {
    Some(match first {
        "add" => Binary::Add,
        "sub" => Binary::Subtract,
        "mul" if rest.starts_with("wide") => Binary::MultiplyWide,
        "mul" if rest.starts_with("hi") => Binary::MultiplyHigh,
        "mul" => Binary::Multiply,
        "div" => Binary::Divide,
        "rem" => Binary::Remainder,
        "min" => Binary::Min,
        "max" if rest.starts_with("NaN") => Binary::MaxOrNan,
        "max" => Binary::Max,
        "and" => Binary::And,
        "or" => Binary::Or,
        "xor" => Binary::Xor,
        "shl" => Binary::ShiftLeft,
        "shr" => Binary::ShiftRight,
        _ => return None,
    })
}
