//! Register allocation: maps PTX's virtual registers to *slots* in each emulated thread's array of values.
//!
//! PTX has a register for each value, so a kernel has thousands, and every thread needs its own copy. The
//! code is therefore cut into short straight-line *stretches*, and registers that are never live in the same
//! stretch share a slot. That lets a block's threads fit in the CPU's cache.

use crate::text::{Statement, StatementKind};
use foldhash::{HashMap, HashMapExt};

/// A slot that no register is assigned to, and that always holds 0.
pub(crate) const ZERO: u16 = 0;
/// The maximum number of instructions in a stretch. A stretch also ends after a branch, and before a label.
const STRETCH: usize = 32;

/// Returns the slot of each register that `statements` mention, or `None` if there are too few slots.
pub(crate) fn assign_slots<'t>(
    statements: &[Statement<'t>],
    is_register: impl Fn(&str) -> bool,
) -> Option<HashMap<&'t str, u16>> {
    // The registers in the order of the text, each with the stretches that mention it, and whether they write
    // it before they read it.
    let (mut mentions, mut numbers) = (Vec::<(&str, Vec<(usize, bool)>)>::new(), HashMap::new());
    // For each stretch, those that can come before it.
    let (mut before, mut len) = (vec![vec![]], 0);
    let (mut labels, mut jumps) = (HashMap::new(), Vec::new());
    for Statement { what, .. } in statements {
        let stretch = before.len() - 1;
        let (name, operands) = match what {
            StatementKind::Words(name, operands) => (*name, operands),
            StatementKind::Label(label) => {
                labels.insert(*label, stretch + 1);
                before.push(vec![stretch]);
                continue;
            }
        };
        let has_result = !name.starts_with(['@', '.']) && !matches!(name, "brx.idx" | "bar.warp.sync");
        let writes = |at: usize| at == 0 && has_result && !operands[0].starts_with('[');
        let jumps_before = jumps.len();
        // Operands are read before the first is written.
        let texts = (0..operands.len()).rev().map(|at| (operands[at], writes(at)));
        for (text, is_written) in [(name, false)].into_iter().chain(texts) {
            for word in text.split(|other: char| !other.is_ascii_alphanumeric() && !"%_$".contains(other)) {
                if word.starts_with('$') {
                    jumps.push((stretch, word));
                } else if !word.is_empty() && is_register(word) {
                    let number = *numbers.entry(word).or_insert_with(|| {
                        mentions.push((word, Vec::new()));
                        mentions.len() - 1
                    });
                    let stretches = &mut mentions[number].1;
                    if stretches.last().is_none_or(|&(last, _)| last != stretch) {
                        stretches.push((stretch, is_written));
                    }
                }
            }
        }
        len += 1;
        if matches!(name, "bra" | "bra.uni" | "brx.idx" | "ret") {
            before.push(vec![]);
        } else if jumps.len() > jumps_before || len % STRETCH == 0 {
            before.push(vec![stretch]);
        }
    }
    // The parser reports a label that is missing.
    for (from, &to) in jumps.iter().filter_map(|(from, label)| Some((*from, labels.get(label)?))) {
        before[to].push(from);
    }

    // For each stretch: a bitmap of the slots that are taken, and the last register found to be live there.
    let (mut taken, mut visitor) = (vec![[0u128; 8]; before.len()], vec![usize::MAX; before.len()]);
    let (mut slots, mut needed, mut open) = (HashMap::new(), Vec::new(), Vec::new());
    for (nth, (register, mentions)) in mentions.into_iter().enumerate() {
        needed.clear();
        for (stretch, is_written) in mentions {
            visitor[stretch] = nth;
            needed.push(stretch);
            open.extend((!is_written).then_some(stretch));
        }
        while let Some(stretch) = open.pop() {
            for &earlier in &before[stretch] {
                if std::mem::replace(&mut visitor[earlier], nth) != nth {
                    needed.push(earlier);
                    open.push(earlier);
                }
            }
        }
        let all = |word: usize| (word, needed.iter().fold(0, |all, &stretch| all | taken[stretch][word]));
        let (word, bits) = (0..8).map(all).find(|&(_, bits)| bits != u128::MAX)?;
        needed.iter().for_each(|&stretch| taken[stretch][word] |= 1 << bits.trailing_ones());
        slots.insert(register, ZERO + 1 + 128 * word as u16 + bits.trailing_ones() as u16);
    }
    Some(slots)
}

#[cfg(test)]
mod tests {
    use crate::text::statements;

    /// `%r1` is last mentioned before `%r2` is written, and is needed again in the next turn of the loop.
    #[test]
    fn registers_share_a_place_unless_both_are_needed() {
        let body = "mov.u32 %r1, 1;\n$L_1:\nst.shared.u32 [0], %r1;\n$L_2:\nmov.u32 %r2, 2;\n@%p1 bra $L_1;\nmov.u32 %r3, 3;";
        let slots =
            super::assign_slots(&statements(body, 1), |word| word.starts_with("%r")).expect("they are few");
        assert_eq!(["%r1", "%r2", "%r3"].map(|register| slots[register]), [1, 2, 1]);
    }
}
