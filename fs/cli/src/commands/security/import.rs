//! `cairn access-key import`.

use std::io::{self, IsTerminal, Read};

use cairn_client::Client;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::text;
use cairn_proto::wire::{AccessKey, ImportS3KeyRequest};
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use super::create::RightsArguments;
use super::expiry::Expiry;
use super::s3_secret::{S3Credentials, once_supported};
use crate::connection::QueryArguments;
use crate::output::console;

const INPUT_LIMIT_BYTES: u64 = 64 << 10;

/// Arguments of `cairn access-key import`.
#[derive(Debug, Args)]
#[command(after_help = "The input has the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...\n\n\
    Example:\n  cairn access-key import web --all photos/ <web.env")]
pub(crate) struct ImportArguments {
    /// Name of the new access key
    pub(super) name: String,

    #[command(flatten)]
    rights: RightsArguments,

    /// Expiry of the access key: a duration (90d), a date in UTC (2031-05-01), or never [default: never]
    #[arg(long, value_name = "WHEN")]
    expires: Option<Expiry>,

    #[command(flatten)]
    query: QueryArguments,
}

impl ImportArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let (S3Credentials { id: imported_id, secret }, id) = (read_credentials()?, AccessKeyId::generate());
        let names = self.rights.resolve(&mut self.query.cluster).await?;
        let import = async |client: &Client| -> Result<(), Failure> {
            let mut key = AccessKey { id: id.to_wire(), ..self.rights.key(client, self.name.clone(), &names).await? };
            if let Some(expiry) = self.expires {
                key.expires_at_ms = Some(expiry.resolve(client).await?);
            }
            let request =
                ImportS3KeyRequest { key: Some(key), imported_id: imported_id.clone(), secret, ..Default::default() };
            Ok(once_supported(|| client.import_s3_key(request.clone())).await?)
        };
        self.query.cluster.with_client("access-key import", import).await?;
        let imported = serde_json::json!({ "id": id.to_string(), "name": self.name, "s3_access_key_id": imported_id });
        self.query.print(&imported, || format!("{} ({id}) has the S3 id {imported_id}", console::name(&self.name)))
    }
}

fn read_credentials() -> Result<S3Credentials, Failure> {
    let mut input = Vec::new();
    // A terminal would show the secret.
    if !io::stdin().is_terminal() {
        let read = io::stdin().take(INPUT_LIMIT_BYTES).read_to_end(&mut input);
        read.map_err(|source| Failure::System { action: "read standard input", source })?;
    }
    let input = decode(&input);
    let find = |name| {
        let missing =
            || Failure::usage(format!("standard input must be a file or pipe with exactly one line {name}=..."));
        let value = value_of(&input, name).ok_or_else(missing)?;
        if value.contains(char::REPLACEMENT_CHARACTER) {
            return Err(Failure::usage(format!("{name} has an unknown encoding; save the input as UTF-8")));
        }
        Ok(value.to_owned())
    };
    Ok(S3Credentials { id: find("AWS_ACCESS_KEY_ID")?, secret: find("AWS_SECRET_ACCESS_KEY")? })
}

/// Decodes the input, which may be several joined files. A comment may have any encoding.
fn decode(bytes: &[u8]) -> String {
    text::decode_lossy(bytes).0.replace(text::MARK, "").replace('\r', "\n")
}

/// Returns the only value of `name` in an environment file or an AWS credentials file.
fn value_of<'a>(input: &'a str, name: &str) -> Option<&'a str> {
    let lines = input.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
    let mut values = lines.filter(|(found, _)| found.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim());
    let value = values.next().filter(|_| values.next().is_none())?;
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.split_once(quote));
    match quoted {
        Some((text, rest)) => (rest.is_empty() || rest.trim_start().starts_with('#')).then_some(text),
        None => value.split(" #").next().map(str::trim_end),
    }
}

#[cfg(test)]
mod tests {
    use super::{decode, value_of};

    #[test]
    fn byte_order_marks_select_the_encoding() {
        let text = "\u{feff}ID=ä\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for input in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(value_of(&decode(&input), "ID"), Some("ä"));
        }
    }

    #[test]
    fn input_must_have_exactly_one_value() {
        for input in ["ID=a=b # c", "ID='a=b' # c", "export ID='a=b'\r\n", "[default]\n# id = c\nid = a=b\n"] {
            assert_eq!(value_of(input, "ID"), Some("a=b"), "{input}");
        }
        assert_eq!(["", "ID=a\nID=b"].map(|input| value_of(input, "ID")), [None; 2]);
    }
}
