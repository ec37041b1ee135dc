//! The names that both ends of a BuildKit session use. The daemon calls, and the client serves.

/// The header with the session's id.
pub const SESSION_HEADER: &str = "x-docker-expose-session-uuid";

/// The call that asks whether the client has an ssh agent.
pub const CHECK_AGENT: &str = "/moby.sshforward.v1.SSH/CheckAgent";
/// The call that carries one connection to an ssh agent.
pub const FORWARD_AGENT: &str = "/moby.sshforward.v1.SSH/ForwardAgent";
/// The header with the agent's id.
pub const AGENT_HEADER: &str = "buildkit.ssh.id";

/// The call that fetches an archive.
pub const PULL_UPLOAD: &str = "/moby.upload.v1.Upload/Pull";
/// The prefix of URLs that refer to an archive uploaded by the client.
pub const UPLOAD_URL: &str = "http://buildkit-session/";

/// The call that delivers an output.
pub const SEND_FILES: &str = "/moby.filesync.v1.FileSend/DiffCopy";
/// The header with the output's number.
pub const EXPORTER_HEADER: &str = "buildkit-attachable-exporter-id";

/// The call that reads from an OCI layout.
pub const READ_BLOB: &str = "/containerd.services.content.v1.Content/Read";
/// The call that writes into an OCI layout.
pub const WRITE_BLOB: &str = "/containerd.services.content.v1.Content/Write";
/// The header with the layout's id.
pub const LAYOUT_HEADER: &str = "buildkit-attachable-store-id";
/// The most bytes of a blob in one message.
pub const PIECE_BYTES: usize = 1 << 20;
/// The prefix of a write's name if the blob is an image's top-level manifest.
pub const TOP: &str = "manifest";

/// An id that nobody can guess.
pub fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
