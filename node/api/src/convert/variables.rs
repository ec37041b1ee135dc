//! Reads and writes the variables of a stack.

use shoal_model::cluster::Redacted;
use shoal_model::stack::variables::{
    Filling, SecretPiece, TakenVariables, TextPiece, VariableKey, VariableState, VariablesView,
};
use shoal_model::stack::{Content, Item};
use shoal_wire::v1::variables as wire;

/// Returns the variable changes that a deployment stores, and the items to store in its version.
pub(crate) fn read(taken: wire::TakenVariables) -> (TakenVariables, Vec<Item>) {
    let wire::TakenVariables { revision, files, blank, .. } = taken;
    let fillings = taken.fillings.into_iter().map(|filling| Filling {
        service: filling.service,
        path: filling.path,
        pieces: read_pieces(filling.pieces),
    });
    let mut items = Item::of_text(&taken.template, Content::Template);
    items.extend(Item::of_fillings(fillings));
    let read_value = |it: wire::TakenVariable| (read_key(it.key), it.value.map(Redacted));
    let values = taken.values.into_iter().map(read_value);
    let used = taken.used.into_iter().map(read_value).collect();
    let secrets = taken.secrets.into_iter().map(|(name, pieces)| (name, read_secret(pieces)));
    let removed = taken.removed.into_iter().map(read_key).collect();
    let (values, secrets) = (values.collect(), secrets.collect());
    (TakenVariables { revision, values, removed, files, secrets, blank, used }, items)
}

pub(crate) fn write(view: VariablesView) -> wire::StackVariables {
    let variables = view.values.into_iter().map(|(key, value, state)| wire::StoredVariable {
        by_deployer: view.by_deployers.contains(&key),
        key: write_key(key),
        value: value.map(|value| value.0),
        state: match state {
            VariableState::Deployed => wire::VariableState::Deployed,
            VariableState::Pending => wire::VariableState::Pending,
            VariableState::Unused => wire::VariableState::Unused,
        },
    });
    wire::StackVariables {
        available: view.is_available,
        revision: view.revision,
        variables: variables.collect(),
        files: view.files,
        secrets: view.secrets,
        current: view.current.map(|all| all.into_iter().map(write_filling).collect()),
        earlier: view.earlier.into_iter().map(write_filling).collect(),
    }
}

pub(crate) fn write_filling(Filling { service, path, pieces }: Filling) -> wire::Filling {
    let pieces = pieces.into_iter().map(|piece| wire::TextPiece {
        text: piece.text.0,
        variable: piece.variable.map(write_key),
        placeholder: piece.placeholder,
        stored: piece.is_stored,
    });
    wire::Filling { service, path, pieces: pieces.collect() }
}

fn read_pieces(pieces: Vec<wire::TextPiece>) -> Vec<TextPiece> {
    let pieces = pieces.into_iter().map(|piece| TextPiece {
        text: Redacted(piece.text),
        variable: piece.variable.map(read_key),
        placeholder: piece.placeholder,
        is_stored: piece.stored,
    });
    pieces.collect()
}

fn read_secret(pieces: Vec<wire::SecretPiece>) -> Vec<SecretPiece> {
    let pieces = pieces.into_iter().map(|piece| SecretPiece {
        text: Redacted(piece.text),
        variable: piece.variable.map(read_key),
        default_pieces: piece.default_pieces,
        is_shared: piece.shared,
    });
    pieces.collect()
}

fn read_key(wire::VariableKey { file, name }: wire::VariableKey) -> VariableKey {
    VariableKey { file, name }
}

fn write_key(VariableKey { file, name }: VariableKey) -> wire::VariableKey {
    wire::VariableKey { file, name }
}
