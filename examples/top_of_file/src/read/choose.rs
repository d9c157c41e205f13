//! Chooses among the tensors of a file.

use crate::error::{ReadError, excerpt};
use std::collections::BTreeMap;

/// A message lists so many tensors at most; a model has thousands.
const LISTED: usize = 20;

/// The tensor called `name`, or the only one. `describe` gives what follows a name in a message.
pub(super) fn choose<'a, T>(
    tensors: &'a BTreeMap<String, T>,
    name: Option<&str>,
    describe: impl Fn(&T) -> String,
) -> Result<&'a T, ReadError> {
    let chosen = match name {
        Some(name) => tensors.get(name),
        None => tensors.values().next().filter(|_| tensors.len() == 1),
    };
    chosen.ok_or_else(|| {
        let mut listed: Vec<_> = tensors.iter().collect();
        listed.sort_by_key(|(other, _)| !other.contains(name.unwrap_or_default()));
        let mut list = String::from(if listed.is_empty() { " none" } else { ":" });
        for (name, tensor) in listed.iter().take(LISTED) {
            list += &format!("\n  {}{}", excerpt(name, 120), excerpt(describe(tensor), 50));
        }
        if listed.len() > LISTED {
            list += &format!(
                "\n  and {} more; with --tensor PART, names that contain PART come first",
                listed.len() - LISTED
            );
        }
        match name {
            Some(name) => ReadError::NoSuchTensor { name: name.into(), tensors: list },
            None => ReadError::TensorNotNamed { tensors: list },
        }
    })
}
