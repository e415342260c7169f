//! The filter as a function of addresses. Nothing here opens a socket.

use super::*;
use crate::{Config, testing::name};

fn judge(filter: &EgressFilter, url: &str) -> Result<(), Refusal> {
    let node: IpAddr = "11.0.0.1".parse().unwrap();
    filter.judge(literal(&Url::parse(url).unwrap()).unwrap(), |ip| ip == node)
}

fn load(pairs: &[(&str, &str)]) -> Result<Config, crate::ConfigError> {
    Config::load(None, [], pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())))
}

#[test]
fn notifiers_reach_public_addresses_and_registries_all_but_link_local_ones() {
    let public =
        "11.0.0.2 172.32.0.1 100.128.0.1 223.1.1.1 [2a00::1] [::ffff:11.0.0.2] [64:ff9b::b00:2]";
    let private = "127.0.0.1 127.1 0x7f.1 0177.0.0.1 2130706433 127.0.0.1. 0 0.1.2.3 \
        10.0.0.1 172.16.0.1 172.31.255.255 192.168.0.1 100.64.0.1 192.0.0.8 198.18.0.1 224.0.0.1 \
        255.255.255.255 [::] [::1] [::127.0.0.1] [::ffff:127.0.0.1] [::ffff:0:a00:1] [64:ff9b::a00:1] \
        [64:ff9b:1::b00:2] [2002:7f00:1::] [2001::1] [2001:db8::1] [fd00::1] [fec0::1] [ff02::1]";
    let link_local = "169.254.0.1 0xa9fe0001 [fe80::1] [febf::1] [::ffff:169.254.0.1] \
        [64:ff9b::169.254.0.1] [64:ff9b:1::169.254.0.1] [fd00:ec2::1]";
    let nodes = "11.0.0.1 [::ffff:11.0.0.1] [64:ff9b::11.0.0.1]";
    let (strict, mild) = (EgressFilter::strict(Vec::new(), Vec::new()), EgressFilter::default());
    for (hosts, of_strict, of_mild) in [
        (public, Ok(()), Ok(())),
        (private, Err(Refusal::Private), Ok(())),
        (link_local, Err(Refusal::LinkLocal), Err(Refusal::LinkLocal)),
        (nodes, Err(Refusal::ControlNode), Ok(())),
    ] {
        for host in hosts.split_whitespace() {
            let url = format!("https://user@{host}/path");
            assert_eq!((judge(&strict, &url), judge(&mild, &url)), (of_strict, of_mild), "{host}");
        }
    }
}

#[test]
fn an_exception_counts_only_for_its_tenant_and_port() {
    let egress = load(&[
        ("egress.allow.acme", r#"["10.0.5.7:9093", "[fd00::7]:443", "192.168.4.0/24"]"#),
        ("egress.allow.*", r#"["10.9.9.9"]"#),
        ("egress.confine_registries", r#"["east"]"#),
    ])
    .unwrap()
    .egress;
    let passes = |tenant: &str, url: &str| {
        judge(&EgressFilter::strict(egress.exceptions(&name(tenant)), Vec::new()), url).is_ok()
    };
    for url in [
        "http://10.0.5.7:9093",
        "http://[::ffff:10.0.5.7]:9093",
        "https://[fd00::7]",
        "http://192.168.4.200:1",
    ] {
        assert!(passes("acme", url) && !passes("east", url), "{url}");
    }
    for url in ["http://10.0.5.7", "http://10.0.5.8:9093", "http://[fd00::7]", "http://192.168.5.1"]
    {
        assert!(!passes("acme", url), "{url}");
    }
    assert!(passes("acme", "http://10.9.9.9:1") && passes("east", "https://10.9.9.9"));
    assert!(egress.confines(&name("east")) && !egress.confines(&name("acme")));
}

#[test]
fn a_listed_name_counts_for_its_port_and_permits_no_address() {
    let egress =
        load(&[("egress.allow.acme", r#"["Chat.test:443", "localhost"]"#)]).unwrap().egress;
    let filter = EgressFilter::strict(egress.exceptions(&name("acme")), Vec::new());
    assert!(filter.lists_name("chat.test", 443) && filter.lists_name("localhost", 80));
    assert!(!filter.lists_name("chat.test", 80) && !filter.lists_name("a.chat.test", 443));
    assert_eq!(judge(&filter, "https://127.0.0.1"), Err(Refusal::Private));
}

#[test]
fn invalid_settings_stop_the_node() {
    let (relay, from) = (("mail.relay", "mail.example.com:587"), ("mail.from", "a@example.com"));
    let (user, password) = (("mail.username", "muster"), ("mail.password_file", "password"));
    load(&[relay, from, user, password, ("web.public_url", "https://example.com/")]).unwrap();
    let cases: [(&str, &[(&str, &str)]); 9] = [
        ("egress.allow.acme", &[("egress.allow.acme", r#"["10.0.5.300:443"]"#)]),
        ("egress.allow.acme", &[("egress.allow.acme", r#"["10.0.0.0/33"]"#)]),
        ("egress.allow", &[("egress.allow.A B", "[]")]),
        ("egress.confine_registries", &[("egress.confine_registries", r#"["a*"]"#)]),
        ("web.public_url", &[("web.public_url", "example.com")]),
        ("mail.relay", &[("mail.relay", "mail.example.com"), from]),
        ("mail.from", &[relay]),
        ("mail.username", &[relay, from, user]),
        ("mail.tls", &[relay, from, user, password, ("mail.tls", "none")]),
    ];
    for (setting, pairs) in cases {
        let error = load(pairs).unwrap_err().to_string();
        assert!(error.starts_with(&format!("setting {setting} is invalid")), "{error}");
    }
}
