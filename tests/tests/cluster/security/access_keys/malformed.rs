//! Goal: credentials work despite common formatting changes, and no output or log contains a private key, however it
//! was passed.

use std::fs;
use std::path::Path;
use std::process::Command;

use cairn_proto::security::write_secret;
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, tools};

use super::run_with;

/// Number of consecutive characters of a private key that count as a leak.
const PART: usize = 12;
/// Characters at the start of each private key that only name its algorithm, as those in certificates do.
const PUBLIC_START: usize = 48;

/// Detects parts of one private key: as text, as a list of bytes, and encoded once more.
struct LeakDetector(Vec<String>);

impl LeakDetector {
    fn new(body: &str, encoded: &str) -> Self {
        let parts = |text: &str| text.as_bytes().as_chunks::<PART>().0.iter().map(Vec::from).collect::<Vec<_>>();
        let parts = [parts(&body.replace('\n', "")[PUBLIC_START..]), parts(encoded)].concat();
        let forms = |part: Vec<u8>| [format!("{part:?}").replace(['[', ']'], ""), String::from_utf8(part).unwrap()];
        Self(parts.into_iter().flat_map(forms).collect())
    }

    fn leaks(&self, output: &str) -> bool {
        self.0.iter().any(|part| output.contains(part))
    }
}

/// Runs a command and checks its exit code. Returns its output, followed by the log or bundle that it wrote.
fn output(directory: &Path, arguments: &[&str], variable: Option<(&str, &str)>) -> String {
    let mut command = Command::new(cairn_binary());
    command
        .args(arguments)
        .current_dir(directory)
        .envs(variable)
        .env("CAIRN_LOG", "debug")
        .env("XDG_STATE_HOME", directory);
    let finished = CommandOutput::run(&mut command, COMMAND_DEADLINE);
    let is_expected_to_succeed = arguments.contains(&"bundle") || arguments.contains(&"--help");
    let expected: &[i32] = if is_expected_to_succeed { &[0, 2] } else { &[1, 2] };
    assert!(finished.code().is_some_and(|code| expected.contains(&code)), "{finished}");
    let logs = fs::read_dir(directory.join("cairn")).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all = finished.text() + &finished.stderr;
    for file in logs.chain([directory.join("bundle.tar")]).filter(|file| file.exists()) {
        all += &String::from_utf8_lossy(&fs::read(&file).unwrap());
        fs::remove_file(file).unwrap();
    }
    all
}

/// Passes `value` everywhere that a credentials file name is expected. Returns a label and the output for each case.
fn pass_as_file_name(cluster: &DevCluster, directory: &Path, value: &str) -> Vec<(String, String)> {
    let (masters, administrator) = (cluster.masters(), cluster.credentials("administrator"));
    let administrator = administrator.to_str().unwrap();
    let daemon = "name = 'x'\ndir = 'data'\nlisten = '127.0.0.1:0'\n";
    let master = format!("{daemon}id = 1\nmembers = [{{ id = 1, name = 'x', address = '127.0.0.1:0' }}]\n");
    let configurations = [
        ("client", format!("masters = ['{masters}']\n"), "access_key"),
        ("master", master, "credentials"),
        ("node", format!("{daemon}masters = ['{masters}']\n"), "credentials"),
    ];
    for (name, start, key) in configurations {
        let write =
            |form: &str, text: String| fs::write(directory.join(format!("config/{name}{form}.toml")), text).unwrap();
        write("", format!("{start}{key} = {}\n", toml::Value::from(value)));
        write("-unquoted", format!("{start}{key} = {}\n", value.replace('\n', " ")));
        write("-without", start);
    }
    let (joined, option) = (format!("--access-key={value}"), format!("access_key={value}"));
    let authority = format!("--authority={value}");
    let ways: [(&[&str], Option<&str>); 20] = [
        (&["ls", "--masters", masters, "--access-key", value], None),
        (&["ls", "--masters", masters, &joined], None),
        (&["ls", "--masters", masters], Some("CAIRN_ACCESS_KEY_FILE")),
        (&["ls", "--help"], Some("CAIRN_ACCESS_KEY_FILE")),
        (&["ls", "--config", "config/client.toml"], None),
        (&["ls", "--config", "config/client-unquoted.toml"], None),
        (&["config", "check", "config/node-unquoted.toml"], None),
        (&["master", "--config", "config/master.toml"], None),
        (&["master", "--config", "config/master-unquoted.toml"], None),
        (&["master", "--config", "config/master-without.toml"], Some("CAIRN_MASTER_CREDENTIALS")),
        (&["node", "--config", "config/node.toml"], None),
        (&["node", "--config", "config/node-unquoted.toml"], None),
        (&["node", "--config", "config/node-without.toml"], Some("CAIRN_NODE_CREDENTIALS")),
        (&["mount", "point", "--masters", masters, "-o", &option], None),
        (&["mount", "point", "--masters", masters, "-o", &option, "--daemon"], None),
        (&["key", "create", "k", "--all", "", "--masters", masters, "--access-key", administrator, &authority], None),
        (&["security", "certificate", &authority], None),
        (&["security", "trust", &authority, administrator], None),
        (&["debug", "bundle", "bundle.tar", "--dir", ".", "--masters", masters, &joined], None),
        (&["ls", "--masters", masters, "--access-key", administrator, "--", "*", value], None),
    ];
    let run = |(number, (arguments, variable)): (usize, (&[&str], Option<&str>))| {
        (format!("case {number}"), output(directory, arguments, variable.map(|name| (name, value))))
    };
    ways.into_iter().enumerate().map(run).collect()
}

#[test]
fn no_output_or_log_contains_a_part_of_a_malformed_key() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let directory = cluster.scratch_dir("ways");
    for name in ["config", "point"] {
        fs::create_dir(directory.join(name)).unwrap();
    }
    let pem = fs::read_to_string(cluster.credentials("administrator")).unwrap();
    let body = pem.split("PRIVATE KEY-----\n").nth(1).unwrap().split("-----END").next().unwrap();
    let encode = format!("base64 -w0 {}", cluster.credentials("administrator").display());
    let encoded = tools::shell(&encode, &directory, COMMAND_DEADLINE).expect_success().text();
    let detector = LeakDetector::new(body, &encoded);
    assert!(detector.leaks(&pem) && detector.leaks(&format!("{:?}", pem.as_bytes())), "the detector misses a leak");

    let truncated = &pem[..pem.find("-----END PRIVATE").unwrap()];
    let flattened = truncated.replace('\n', " ");
    write_secret(&directory.join("truncated.pem"), &flattened).unwrap();
    let names =
        [("whole", pem.as_str()), ("only the body", body), ("encoded twice", &encoded), ("file", "truncated.pem")];
    let mut outputs = Vec::from(names.map(|(form, name)| (form, pass_as_file_name(&cluster, &directory, name))));
    let damaged = pem.replace("\n-----END PRIVATE", "*\n-----END PRIVATE").replace('\n', "\\n");
    for (form, text) in
        [("truncated, with blanks as line ends", &flattened), ("damaged, with escaped line ends", &damaged)]
    {
        let in_variable = |command: &[&str]| {
            let arguments = [command, &["--masters", cluster.masters()]].concat();
            (
                format!("CAIRN_ACCESS_KEY of {}", command[0]),
                output(&directory, &arguments, Some(("CAIRN_ACCESS_KEY", text))),
            )
        };
        outputs.push((
            form,
            [&["ls"][..], &["mount", "point"], &["debug", "bundle", "bundle.tar"]].map(in_variable).into(),
        ));
    }
    outputs.push(("any", ["master-1", "node-1"].map(|name| (name.to_owned(), cluster.log(name))).into()));
    let all = outputs.iter().flat_map(|(form, ways)| ways.iter().map(move |(way, output)| (form, way, output)));
    let leaks: Vec<_> = all.filter(|(.., output)| detector.leaks(output)).map(|(form, way, _)| (form, way)).collect();
    assert!(leaks.is_empty(), "{leaks:?}");
    let (_, message) = &outputs[0].1[2];
    assert!(message.contains("looks like the contents of a key") && message.contains("CAIRN_ACCESS_KEY"), "{message}");
}

#[test]
fn reformatted_credentials_are_accepted() {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let forms: [fn(&str) -> String; 7] = [
        |pem| format!("\u{feff}{pem}"),
        |pem| format!(" {pem}"),
        |pem| format!("    {}", pem.replace('\n', "\n    ")),
        |pem| pem.replace('\n', "\r\n"),
        |pem| format!("\u{feff}\t{}", pem.replace('\n', " \r\n\t")),
        |pem| pem.replace('\n', " "),
        |pem| pem.replace('\n', "\\n"),
    ];
    let read = |name: &str| fs::read_to_string(cluster.credentials(name)).unwrap();
    for (number, form) in forms.into_iter().enumerate() {
        let [key, authority, made] =
            ["key", "authority", "made"].map(|name| cluster.scratch_dir(name).join(number.to_string()));
        write_secret(&key, &form(&read("administrator"))).unwrap();
        write_secret(&authority, &form(&read("authority"))).unwrap();
        let [authority, output] = [&authority, &made].map(|path| path.to_str().unwrap());
        run_with(&cluster, &key, &["key", "create", "k", "--all", "", "--authority", authority, "-o", output])
            .expect_success();
        let mut command = cluster.cairn(&["ls"]);
        command.env_remove("CAIRN_ACCESS_KEY_FILE").env("CAIRN_ACCESS_KEY", form(&fs::read_to_string(made).unwrap()));
        CommandOutput::run(&mut command, COMMAND_DEADLINE).expect_success();
    }
    fs::write(cluster.credentials("node"), forms[4](&read("node"))).unwrap();
    cluster.kill("node-1");
    cluster.restart_daemons(&["node-1"]);
}
