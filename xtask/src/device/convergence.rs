//! Finds convergence barriers that ptxas abandons, by analysing a kernel's machine code.
//!
//! `BSSY Bn` enrols a warp's lanes in barrier `Bn`, and `BSYNC Bn` reconverges them. The code between the two
//! is the barrier's *region*. A lane that leaves the region in any other way must execute `BREAK Bn`. A
//! barrier is *abandoned* if a thread can reach another `BSSY Bn` without executing either `BSYNC Bn` or
//! `BREAK Bn`.
//!
//! An abandoned barrier is *harmful* if both of these hold:
//!
//! * The second `BSSY` is inside another barrier's region, so only part of the warp may reach it.
//! * A collective instruction follows that assumes a converged warp.

use super::listing::{Barrier, Instruction, Operation};
use super::predicates::Predicates;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The abandoned barriers of one kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Verdict {
    /// The number of abandoned barriers, including the harmful ones.
    pub(super) abandoned: u32,
    /// A description of the harmful barriers with their addresses, or an empty string if there are none.
    pub(super) harmful: String,
}

/// Finds the abandoned barriers in a kernel's `code`.
pub(super) fn judge(code: &[Instruction<'_>]) -> Verdict {
    let mut abandoned = 0;
    let mut places = Vec::new();
    for (start, instruction) in code.iter().enumerate() {
        let Operation::Enrol(barrier) = instruction.operation else { continue };
        let walk = Walk::of_member(code, start, barrier);
        abandoned += u32::from(!walk.enrolments.is_empty());
        for &again in &walk.enrolments {
            if is_in_a_region(code, &walk.way_to(again))
                && let Some(collective) = collective_behind(code, again)
            {
                places.push(format!(
                    "B{barrier} of {} is set again at {} before the collective at {}",
                    instruction.address, code[again].address, code[collective].address
                ));
            }
        }
    }
    Verdict { abandoned, harmful: places.join("; ") }
}

/// Where a thread can get while it is a member of a barrier.
struct Walk {
    visits: Vec<Option<Visit>>,
    /// The `BSSY`s of the same barrier among those places.
    enrolments: BTreeSet<usize>,
}

#[derive(Clone, Copy)]
struct Visit {
    /// The instruction before this one, on the first way that was found.
    from: Option<usize>,
    /// What holds on every way here. ptxas writes `@P0 BREAK` and then `@P0 BRA`: without facts a member
    /// would seem to take that branch.
    facts: Predicates,
}

impl Walk {
    /// From the `BSSY` at `start`.
    fn of_member(code: &[Instruction<'_>], start: usize, barrier: Barrier) -> Self {
        let mut visits = vec![None; code.len() + 1];
        let mut enrolments = BTreeSet::new();
        let mut queue = VecDeque::from([start + 1]);
        visits[start + 1] = Some(Visit { from: None, facts: Predicates::NONE });
        while let Some(at) = queue.pop_front() {
            let (Some(instruction), Some(Visit { facts, .. })) = (code.get(at), visits[at]) else { continue };
            if instruction.operation == Operation::Enrol(barrier) {
                enrolments.insert(at);
                continue;
            }
            each_step(instruction, at, facts, Some(barrier), |to, facts| {
                match &mut visits[to] {
                    Some(visit) if facts.contains(visit.facts) => return,
                    Some(visit) => visit.facts = visit.facts.intersection(facts),
                    unvisited @ None => *unvisited = Some(Visit { from: Some(at), facts }),
                }
                queue.push_back(to);
            });
        }
        Self { visits, enrolments }
    }

    /// The instructions that a thread passes before the one at `end`, in order.
    fn way_to(&self, end: usize) -> Vec<usize> {
        let before = |&at: &usize| self.visits[at]?.from;
        let mut way: Vec<usize> = std::iter::successors(before(&end), before).collect();
        way.reverse();
        way
    }
}

/// Calls `step` with each place where a thread can go on while it stays a member of `barrier`, and with what
/// is then known.
fn each_step(
    instruction: &Instruction<'_>,
    at: usize,
    facts: Predicates,
    barrier: Option<Barrier>,
    mut step: impl FnMut(usize, Predicates),
) {
    let next = [at + 1];
    let targets: &[usize] = match &instruction.operation {
        Operation::Jump(targets) => targets,
        Operation::Join(left) | Operation::Leave(left) if Some(*left) == barrier => &[],
        Operation::Join(_) | Operation::Leave(_) => &next,
        // The way that the thread takes says nothing about its own predicates.
        Operation::JumpWithWarp(targets) | Operation::JumpIfDiverged(targets) => {
            return targets.iter().chain(&next).for_each(|&to| step(to, facts));
        }
        _ => return step(at + 1, facts.without(instruction.overwrites)),
    };
    for condition in instruction.conditions {
        if !facts.contains(condition) {
            step(at + 1, facts.with(condition.negated()));
        }
    }
    let [guard, operand] = instruction.conditions;
    let conditions = guard.with(operand);
    if facts.intersection(conditions.negated()) == Predicates::NONE {
        for &to in targets {
            step(to, facts.with(conditions).without(instruction.overwrites));
        }
    }
}

/// Whether a barrier that is set on the way is still open at its end.
fn is_in_a_region(code: &[Instruction<'_>], way: &[usize]) -> bool {
    let mut is_open = BTreeMap::new();
    for &at in way {
        match code[at].operation {
            Operation::Enrol(barrier) => is_open.insert(barrier, true),
            Operation::Join(barrier) => is_open.insert(barrier, false),
            _ => None,
        };
    }
    is_open.into_values().any(|is_open| is_open)
}

/// The nearest collective that a thread can reach from `start` with nothing on the way that makes sure of a
/// whole warp.
fn collective_behind(code: &[Instruction<'_>], start: usize) -> Option<usize> {
    let mut is_seen = vec![false; code.len() + 1];
    let mut queue = VecDeque::from([start]);
    while let Some(at) = queue.pop_front() {
        let Some(instruction) = code.get(at) else { continue };
        let is_guarded = instruction.conditions != [Predicates::NONE; 2];
        match instruction.operation {
            Operation::Collective => return Some(at),
            Operation::Converge | Operation::JumpIfDiverged(_) if !is_guarded => continue,
            _ => {}
        }
        each_step(instruction, at, Predicates::NONE, None, |to, _| {
            if !std::mem::replace(&mut is_seen[to], true) {
                queue.push_back(to);
            }
        });
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{Verdict, judge};
    use crate::device::listing;

    /// Lines of a kernel that left slots unwritten on an H200, from ptxas 13.0 for sm_90. The branch at 16360
    /// leaves a loop without `BREAK B1`.
    const SAMPLED_BLOCK: &str = r#"
        .section .text.sampled_block_32,"ax",@progbits
        /*11280*/      BSSY B1, `(.L_x_287) ;
        .L_x_416:
        /*16350*/      ISETP.GT.U32.AND P4, PT, R14, R47, PT ;
        /*16360*/ @!P4 BRA `(.L_x_415) ;
        /*16390*/      ISETP.NE.U32.OR P4, PT, R5, R46, !P4 ;
        /*163a0*/  @P4 BRA `(.L_x_416) ;
        /*163b0*/      BSYNC B1 ;
        .L_x_287:
        /*163c0*/      IMAD.MOV.U32 R46, RZ, RZ, R5 ;
        .L_x_415:
        /*16570*/      BSSY B0, `(.L_x_418) ;
        /*18180*/  @P1 BRA `(.L_x_430) ;
        /*181a0*/      BSSY B1, `(.L_x_431) ;
        /*182b0*/      BSYNC B1 ;
        .L_x_431:
        .L_x_430:
        /*187d0*/      BSYNC B0 ;
        .L_x_418:
        /*18820*/      SHFL.UP PT, R7, R5, 0x1, RZ ;
    "#;

    fn verdict(text: &str) -> Verdict {
        judge(&listing::parse(text).unwrap()["sampled_block_32"])
    }

    /// With other `instructions` before the one at `address`.
    fn verdict_with(instructions: &[&str], address: &str) -> Verdict {
        let place = format!("/*{address}*/");
        let lines: String = instructions.iter().map(|text| format!("/*0*/ {text} ;\n")).collect();
        verdict(&SAMPLED_BLOCK.replace(&place, &(lines + &place)))
    }

    #[test]
    fn finds_the_barrier_of_the_unwritten_slots() {
        let harmful = "B1 of 11280 is set again at 181a0 before the collective at 18820".to_owned();
        assert_eq!(verdict(SAMPLED_BLOCK), Verdict { abandoned: 1, harmful });
    }

    #[test]
    fn a_loop_with_one_exit_abandons_nothing() {
        assert_eq!(verdict(&SAMPLED_BLOCK.replace("@!P4 BRA `(.L_x_415)", "NOP")), Verdict::default());
    }

    #[test]
    fn a_break_counts_only_for_its_barrier_and_under_the_predicate_of_the_branch() {
        assert_eq!(verdict_with(&["@!P4 BREAK B1"], "16360"), Verdict::default());
        for wrong in [
            &["@!P4 BREAK B2"][..],
            &["@P4 BREAK B1"],
            &["@!UP4 BREAK B1"],
            &["@!P4 BREAK P0, B1"],
            &["@!P4 BREAK B1", "IADD3 R2, P4, R2, 0x1, RZ"],
            &["@!P4 BREAK B1", "R2P PR, R2, 0x7e"],
        ] {
            assert_eq!(verdict_with(wrong, "16360"), verdict(SAMPLED_BLOCK), "{wrong:?}");
        }
    }

    #[test]
    fn it_is_harmless_if_the_whole_warp_enrols_again_or_no_collective_relies_on_it() {
        let harmless = Verdict { abandoned: 1, harmful: String::new() };
        assert_eq!(verdict_with(&["BSYNC B0"], "18180"), harmless);
        assert_eq!(verdict_with(&["WARPSYNC.ALL"], "18820"), harmless);
        assert_eq!(verdict_with(&["EXIT"], "18820"), harmless);
        assert_eq!(verdict_with(&["@P0 WARPSYNC.ALL"], "18820"), verdict(SAMPLED_BLOCK));
    }
}
