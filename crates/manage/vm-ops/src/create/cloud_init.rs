//! The files of a NoCloud disk. They are written as JSON, which is valid YAML, so that user text stays text.

use std::panic::{AssertUnwindSafe, catch_unwind};

use api::machine::{CLOUD_INIT_BYTES_MAX, CloudInit, Machine};
use api::{Code, Problem, Result, Secret};
use libyaml_safer::{Document, NodeData, Parser};
use serde_json::json;

fn invalid(what: impl Into<String>, next: &str) -> Problem {
    Problem::new(Code::InvalidRequest, what).next(next)
}

/// The name and content of each file.
pub(super) type Files = Vec<(&'static str, String)>;

/// Checks that text is one YAML mapping, or empty. The message quotes none of it, because it can hold passwords.
fn check_yaml(what: &str, text: &str) -> Result<()> {
    const TAG: &str = "a value that starts with `!` needs quotes";
    let refuse = |why: String| {
        invalid(
            format!("the {what} is not valid YAML: {why}"),
            "correct it; indent with spaces, not tabs",
        )
    };
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut is_mapping = || match catch_unwind(AssertUnwindSafe(|| Document::load(&mut parser))) {
        // The library panics on a `!` before a comma.
        Err(_) => Err(refuse(TAG.to_owned())),
        Ok(Ok(document))
            if document
                .nodes
                .iter()
                .flat_map(|node| &node.tag)
                .any(|tag| tag.starts_with('!')) =>
        {
            Err(refuse(TAG.to_owned()))
        }
        Ok(Ok(document)) => Ok(document.nodes.first().map(|root| match &root.data {
            NodeData::Scalar { value, .. } => value.is_empty(),
            other => matches!(other, NodeData::Mapping { .. }),
        })),
        Ok(Err(error)) => {
            let line = error
                .problem_mark()
                .map(|mark| format!("line {}: ", mark.line + 1));
            Err(refuse(format!(
                "{}{}",
                line.unwrap_or_default(),
                error.problem()
            )))
        }
    };
    match is_mapping()? {
        Some(false) => Err(refuse("it must consist of `key: value` pairs".to_owned())),
        Some(true) if is_mapping()?.is_some() => {
            Err(refuse("it has more than one document".to_owned()))
        }
        _ => Ok(()),
    }
}

pub(super) fn files(
    config: &CloudInit,
    vm: &str,
    machine: &Machine,
    instance: &str,
) -> Result<Files> {
    let hostname = config.hostname.as_deref().map_or_else(
        || vm.replace('_', "-"),
        |name| user_text::trim(name).to_owned(),
    );
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if !hostname.split('.').all(is_label) {
        return Err(invalid(
            format!("invalid host name {hostname:?}"),
            "use letters, digits, hyphens and dots in `--hostname`",
        ));
    }
    let meta = json!({"instance-id": instance, "local-hostname": hostname, "public-keys": ssh_keys(&config.ssh_keys)?});
    let user_data = config.user_data.as_ref();
    let user_data = clean(user_data.map_or("#cloud-config\n{}", Secret::expose));
    let lowercase = user_data.to_lowercase();
    if ![
        "#cloud-",
        "#!",
        "#include",
        "#part-handler",
        "## template:",
        "#ps1",
        "content-type:",
        "mime-version:",
    ]
    .iter()
    .any(|header| lowercase.starts_with(header))
    {
        return Err(invalid(
            "cloud-init would ignore the user data: its first line is not a known header",
            "start the file with #cloud-config, or with #! for a script",
        ));
    }
    let mut files = vec![("meta-data", meta.to_string()), ("user-data", user_data)];
    files.extend(network(config, machine)?.map(|text| ("network-config", text)));
    match files
        .iter()
        .find(|(_, text)| text.len() > CLOUD_INIT_BYTES_MAX)
    {
        Some((name, _)) => Err(invalid(
            format!(
                "the cloud-init {name} is larger than {} KiB",
                CLOUD_INIT_BYTES_MAX >> 10
            ),
            "shorten it",
        )),
        None => check_files(&files).map(|()| files),
    }
}

fn check_files(files: &Files) -> Result<()> {
    files.iter().try_for_each(|(name, text)| {
        let header = text.split_whitespace().next().unwrap_or_default();
        match *name == "network-config" || header.eq_ignore_ascii_case("#cloud-config") {
            true => check_yaml(&format!("cloud-init {name}"), text),
            false => Ok(()),
        }
    })
}

/// Removes what editors add: a byte order mark, blank lines around the text, and carriage returns.
fn clean(text: &str) -> String {
    format!(
        "{}\n",
        user_text::trim(&text.replace("\r\n", "\n").replace('\r', "\n"))
    )
}

fn ssh_keys(texts: &[String]) -> Result<Vec<&str>> {
    let lines = texts
        .iter()
        .flat_map(|text| text.split(['\r', '\n']))
        .map(user_text::trim);
    let keys = Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with('#')));
    let is_key = |line: &&str| {
        line.split_whitespace()
            .skip(1)
            .any(|word| word.starts_with("AAAA"))
    };
    if !keys.iter().all(is_key) || keys.is_empty() && !texts.is_empty() {
        return Err(invalid(
            "an SSH key is not an OpenSSH public key",
            "use a .pub file, with one line such as \"ssh-ed25519 AAAA...\" for each key; `ssh-keygen -i -f FILE` converts a PuTTY public key",
        ));
    }
    Ok(keys)
}

fn network(config: &CloudInit, machine: &Machine) -> Result<Option<String>> {
    let Some(address) = &config.address else {
        if config.gateway.is_some() || !config.dns.is_empty() {
            return Err(invalid(
                "a gateway or DNS server needs a static address",
                "add `--ip`",
            ));
        }
        if config
            .network_config
            .as_ref()
            .is_some_and(|text| !text.contains("version") && !text.contains("disabled"))
        {
            return Err(invalid(
                "the network configuration has no `version`",
                "use cloud-init's network format 1 or 2; other settings belong in `--user-data`",
            ));
        }
        return Ok(config.network_config.as_deref().map(clean));
    };
    if config.network_config.is_some() {
        return Err(invalid(
            "a static address conflicts with a network configuration",
            "give only one of them",
        ));
    }
    let address = user_text::address::with_prefix(address).map_err(|why| {
        invalid(
            format!("invalid address {address:?}: {why}"),
            "use the form 10.0.1.50/24",
        )
    })?;
    let card = machine
        .cards
        .first()
        .ok_or_else(|| invalid("a static address needs a NIC", "add a NIC to the VM"))?;
    let mut subnet = json!({"type": if address.addr().is_ipv4() { "static" } else { "static6" }, "address": address.to_string(), "dns_nameservers": config.dns});
    if let Some(gateway) = config.gateway {
        if gateway.is_ipv4() && !address.contains(&gateway) {
            return Err(invalid(
                format!("gateway {gateway} is not in the subnet of {address}"),
                "correct `--ip` or `--gateway`",
            ));
        }
        subnet["gateway"] = json!(gateway);
    }
    let nic = json!({"type": "physical", "name": "eth0", "mac_address": card.address, "subnets": [subnet]});
    Ok(Some(json!({"version": 1, "config": [nic]}).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cloud_config_must_be_one_yaml_mapping() {
        let check = |text: &str| {
            check_files(&vec![("user-data", clean(text))]).map_err(|problem| problem.what)
        };
        for text in [
            "#cloud-config",
            "#cloud-config\n---",
            "\u{feff}#cloud-config\r\npackages: [\r\n  vim\r\n]\r\n",
            "#cloud-config\na: |\n  é",
            "#!/bin/sh\n[ : {",
            "#cloud-config-archive\n- a",
        ] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
        for (text, reason) in [
            ("a:\n\t- secret", "line 3"),
            ("a: [secret", "line 3"),
            ("a: *secret", "line 2"),
            ("password:secret", "pairs"),
            ("a: [!, secret]", "quotes"),
            ("a: !secret", "quotes"),
            ("a: 1\n---\nb: 2", "more than one"),
        ] {
            let error = check(&format!("#cloud-config\n{text}")).unwrap_err();
            assert!(
                error.contains(reason) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
