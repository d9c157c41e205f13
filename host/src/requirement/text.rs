//! Serializes a [`Contract`] as a string, for configuration files. Requires the `serde` feature.
//!
//! Use this module with serde's `with` attribute:
//!
//! ```
//! use cluster_topk::{Env, requirement::Contract};
//!
//! #[derive(serde::Deserialize, serde::Serialize)]
//! struct Settings {
//!     #[serde(with = "cluster_topk::requirement::text")]
//!     contract: Contract,
//! }
//! let text = r#"{"contract":"not_guaranteed, unspecified, sorted"}"#;
//! let settings: Settings = serde_json::from_str(text)?;
//! let env = Env::cpu().require_contract(settings.contract)?;
//! assert_eq!(serde_json::to_string(&settings)?, text);
//! # let _ = env;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use super::{Contract, Determinism, OutputOrdering, TieBreak};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// Serializes a contract as a comma-separated string of its determinism, tie-break and ordering.
///
/// # Errors
///
/// Returns any error of the serializer.
pub fn serialize<S: Serializer>(contract: &Contract, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(contract)
}

/// Deserializes a contract from the string that [`serialize`] writes.
///
/// # Errors
///
/// Returns any error of the deserializer, or an error if the string is not a valid contract.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Contract, D::Error> {
    let text = String::deserialize(deserializer)?;
    legal_contracts().find(|contract| contract.to_string() == text).ok_or_else(|| {
        D::Error::custom(format!("`{text}` is not a contract: write for example `{}`", Contract::DEFAULT))
    })
}

fn legal_contracts() -> impl Iterator<Item = Contract> {
    Determinism::ALL
        .into_iter()
        .flat_map(|determinism| TieBreak::ALL.map(|tie_break| (determinism, tie_break)))
        .flat_map(|(determinism, tie_break)| {
            OutputOrdering::ALL.map(|ordering| Contract { determinism, tie_break, ordering })
        })
        .filter(|contract| contract.is_legal())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_json(text: &str) -> Result<Contract, serde_json::Error> {
        deserialize(&mut serde_json::Deserializer::from_str(text))
    }

    #[test]
    fn legal_contracts_round_trip_and_illegal_ones_are_rejected() {
        for contract in legal_contracts() {
            let mut text = Vec::new();
            serialize(&contract, &mut serde_json::Serializer::new(&mut text)).unwrap();
            assert_eq!(parse_json(&String::from_utf8(text).unwrap()).unwrap(), contract);
        }
        assert_eq!(legal_contracts().count(), 20);
        let error = parse_json(r#""run_to_run, prefer_smaller_index, sorted""#).unwrap_err();
        assert!(error.to_string().contains("write for example `gpu_to_gpu, "), "{error}");
    }
}
