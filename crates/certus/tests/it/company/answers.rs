//! The answers of four CAs with their defaults, and answers that some verifier would refuse.

use test_requirements::has_program;

use super::{CA, COMPLETE, answer, company_accepts_service, have_signed, sign, state};
use crate::support::harness::{World, port, until};
use crate::support::verifiers::{OPENSSL, all_accept, verifiers, worker};
use crate::vault::Bao;

#[test]
fn four_cas_sign_the_root_with_their_defaults() {
    if !["openssl", "cfssl", "make-cadir", "bao"].into_iter().all(has_program) {
        return;
    }
    let world = World::new();
    let (_manager, at, verifiers) = (world.manager(), port(), verifiers(&world));
    let _worker = worker(&world, at);
    world.line("cluster bundle --output own.pem").ok();
    let complete = |files: &str, root: &str| {
        assert!(!OPENSSL.accepts(&world, at, root));
        world.line(&format!("cluster root complete {files} --yes")).ok();
        all_accept(&world, &verifiers, at, &[root, "own.pem"]);
    };
    // The second policy has the form that Active Directory gives.
    let policies = "certificatePolicies=2.5.29.32.0,1.3.6.1.4.1.311.21.8.16735801.13225390.15428932.11220301.12345678.201.14000001.15000002.1.402";
    answer(
        &world,
        &format!("{CA}\n{policies}"),
        "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
    );
    world
        .shell("openssl crl2pkcs7 -nocrl -certfile company.pem -certfile prod.crt -outform DER -out all.p7b")
        .ok();
    complete("all.p7b", "company.pem");

    let profile = r#"{"usages": ["cert sign", "crl sign"], "expiry": "9000h", "ca_constraint": {"is_ca": true, "max_path_len": 1}}"#;
    world.write("cfssl.json", &format!(r#"{{"signing": {{"default": {profile}}}}}"#));
    world.shell(r#"echo '{"CN": "cfssl"}' | cfssl gencert -initca - | cfssljson -bare cfssl
             cfssl sign -ca cfssl.pem -ca-key cfssl-key.pem -config cfssl.json prod.csr | cfssljson -bare answer"#).ok();
    complete("answer.pem --root cfssl.pem", "cfssl.pem");

    for step in ["init-pki", "build-ca nopass", "import-req prod.csr prod", "--subca-len=1 sign-req ca prod"]
    {
        world.shell(&format!("/usr/share/easy-rsa/easyrsa --batch {step}")).ok();
    }
    complete("pki/issued/prod.crt --root pki/ca.crt", "pki/ca.crt");

    let bao = Bao::start(&world);
    bao.run(&["secrets", "enable", "-max-lease-ttl=87600h", "pki"]);
    let certificate = |words: &[&str]| bao.run(&[&["write", "-field=certificate"], words].concat());
    world.write("bao.pem", &certificate(&["pki/root/generate/internal", "common_name=bao", "ttl=87600h"]));
    world.write(
        "answer.pem",
        &certificate(&["pki/root/sign-intermediate", "csr=@prod.csr", "max_path_length=1"]),
    );
    complete("answer.pem --root bao.pem", "bao.pem");
}

#[test]
fn an_answer_that_a_verifier_would_refuse_is_refused_with_what_to_ask_for() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    answer(&world, CA, "");
    world.line("cluster root complete company.pem").failed(1, "CT-4127");
    assert!(world.line("cluster root complete prod.crt").stderr.contains("--root FILE"));
    for (extension, options, ask) in [
        ("basicConstraints=critical,CA:TRUE,pathlen:0", "", "path length of 1"),
        ("basicConstraints=CA:FALSE", "", "CA:TRUE"),
        ("subjectKeyIdentifier=01020304", "", "key identifier of the CSR"),
        ("", "-subj '/O=Company/CN=prod root'", "rotate --subject"),
        ("", "-subj '/CN=prod root'", "byte by byte"),
        ("extendedKeyUsage=serverAuth", "", "both serverAuth and clientAuth"),
        ("keyUsage=critical,keyCertSign", "", "cRLSign"),
        ("nameConstraints=critical,permitted;URI:other", "", "URI host prod"),
        ("nameConstraints=permitted;dirName:names\n[names]\nO=Company", "", "DNS names and IP ranges"),
        ("policyConstraints=critical,requireExplicitPolicy:1", "", "requireExplicitPolicy"),
        ("nameConstraints=excluded;URI:.other.test", "", "GnuTLS"),
        ("1.2.3.4=critical,DER:0500", "", "critical extensions"),
        ("authorityKeyIdentifier=DER:3006800401020304", "", "signer's subject key identifier"),
        ("authorityKeyIdentifier=none", "", "signer's subject key identifier"),
        ("policyMappings=critical,1.2.3:1.2.4", "", "no critical policyConstraints or policyMappings"),
        ("", "-sha1", "SHA-256"),
        ("nameConstraints=permitted;DNS:*.example.org", "", "without `*`"),
        ("2.5.29.31=DER:0500", "", "well-formed CRL distribution points"),
        ("certificatePolicies=1.2.3,1.2.3", "", "each certificate policy once"),
        ("policyMappings=2.5.29.32.0:1.2.3", "", "no policyMappings"),
        ("tlsfeature=status_request", "", "no TLS feature"),
        ("proxyCertInfo=language:id-ppl-anyLanguage", "", "no proxyCertInfo"),
        ("subjectAltName=URI:http://a b/", "", "no subject alternative name"),
        ("subjectAltName=URI:spiffe://prod", "", "no subject alternative name"),
        (
            &format!("nameConstraints={}", ["permitted;DNS:example.org"; 1200].join(",")),
            "",
            "fewer name constraints",
        ),
    ] {
        sign(&world, &format!("{CA}\n{extension}"), options);
        let said = world.line(COMPLETE);
        assert!(said.code == 1 && said.stderr.contains(ask), "{extension} {options}: {}", said.stderr);
    }
    assert!(state(&world).is_null());

    world.run(&["cluster", "root", "rotate", "--subject", "CN=prod root,O=Company"]).ok();
    answer(&world, CA, "");
    world.line(&format!("{COMPLETE} --yes")).ok();
    assert!(company_accepts_service(&world, "a.example.org"));
    world.line("cluster root rotate --finish --force").ok();
    assert!(world.line("cluster root rotate").ok().stdout.contains("CN=prod root 3,O=Company"));
}

#[test]
fn an_answer_that_only_java_or_an_older_go_refuses_needs_a_confirmation() {
    if !["openssl", "gnutls-cli"].into_iter().all(has_program) {
        return;
    }
    let world = World::new();
    let (_manager, at) = (world.manager(), port());
    let _worker = worker(&world, at);
    let mut verifiers = verifiers(&world);
    verifiers.retain(|one| ["openssl", "gnutls-cli"].contains(&one.name));
    for (extension, ask) in [
        ("certificatePolicies=2.25.329800735698586629295641978511506172918", "31 bits"),
        (
            "certificatePolicies=critical,@p\n[p]\npolicyIdentifier=1.2.3.4\nCPS=http://example.org",
            "not critical",
        ),
        ("inhibitAnyPolicy=critical,0", "no inhibitAnyPolicy"),
        ("crlDistributionPoints=critical,URI:http://example.org/crl", "points that are not critical"),
        ("nameConstraints=critical,permitted;URI:prod", "none.invalid"),
        (
            "nameConstraints=permitted;URI:prod,permitted;URI:none.invalid,permitted;URI:a_b",
            "Java cannot parse",
        ),
    ] {
        answer(&world, &format!("{CA}\n{extension}"), "");
        let said = world.line(COMPLETE);
        assert!(said.code == 2 && said.stderr.contains(ask), "{extension}: {}", said.stderr);
        world.line(&format!("{COMPLETE} --yes")).ok();
        all_accept(&world, &verifiers, at, &["company.pem"]);
    }
    // Active Directory permits the empty directory name.
    answer(&world, &format!("{CA}\n2.5.29.30=DER:3008A0063004A4023000"), "");
    world.line(COMPLETE).ok();
}

#[test]
fn the_hint_for_a_prescribed_subject_leads_to_a_valid_answer() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    // OpenSSL encodes the subject again, with UTF8Strings.
    let prescribed = "-subj /C=DE/O=Company/CN=prod";
    answer(&world, CA, prescribed);
    let refused = world.line(COMPLETE).failed(1, "CT-4127").stderr;
    let (_, hint) = refused.split_once("run certus ").unwrap();
    world.line(&hint.split_once(", and").unwrap().0.replace('\'', "")).ok();
    have_signed(&world, CA, prescribed);
    assert!(company_accepts_service(&world, "a.example.org"));
    world.line("cluster root rotate --finish --force").ok();
    world.line("cluster root rotate").ok();
    have_signed(&world, CA, "-subj '/C=DE/O=Company/CN=prod root 3'");
}

#[test]
fn an_answer_that_leaves_programs_behind_needs_a_confirmation() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    have_signed(&world, CA, "");
    assert!(company_accepts_service(&world, "a.example.org"));
    // The company's next root has the same subject.
    world.shell("rm company.pem").ok();
    sign(&world, CA, "");
    let refused = world.line(COMPLETE).failed(2, "CT-5101").stderr;
    assert!(
        refused.contains("CN=Company with its previous key") && !refused.contains("cluster bundle"),
        "{refused}"
    );
    assert!(world.line(&format!("{COMPLETE} --yes --json")).ok().stdout.contains("loses_root"));
    assert!(super::step(&world, "company-chains").unwrap().contains("a.example.org"));

    world.shell("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout below.key -out below.pem -subj /CN=Below \\
                     -days 2000 -CA company.pem -CAkey company.key -addext keyUsage=keyCertSign,cRLSign").ok();
    let complete = format!("{COMPLETE} --root below.pem");
    sign(&world, CA, "-CA below.pem -CAkey below.key");
    assert!(world.line(&complete).failed(2, "CT-5101").stderr.contains("GnuTLS"));
    world.line(&format!("{complete} --yes")).ok();
    sign(&world, CA, "-CA below.pem -CAkey below.key");
    world.line(&complete).ok();

    world.line("cluster root rotate").ok();
    answer(&world, CA, "-CA below.pem -CAkey below.key");
    let refused = world.line(&complete).failed(2, "CT-5101").stderr;
    assert!(refused.contains("cluster bundle") && refused.contains("GnuTLS"), "{refused}");
}

#[test]
fn names_stay_within_the_constraints() {
    if !["openssl", "curl", "lego"].into_iter().all(has_program) {
        return;
    }
    let world = World::new();
    let (at, acme, verifiers) = (port(), port(), verifiers(&world));
    let manager = world.start(
        "m1",
        &format!("cluster init --name prod --listen 127.0.0.1:{} --public-listen 127.0.0.1:{acme}", port()),
    );
    let _worker = worker(&world, at);
    world.token("earlier", &["--san", "db.other.test"]);
    world.line("cert issue --cluster --role client bob -o .").ok();
    answer(&world, &format!("{CA}\nnameConstraints=critical,permitted;DNS:example.org"), "");
    let refused = world.line(COMPLETE).failed(1, "CT-1211").stderr;
    assert!(refused.contains("localhost (web-1)") && refused.contains("bob"), "{refused}");
    world.line("cert revoke bob").ok();

    sign(
        &world,
        &format!(
            "{CA}\nnameConstraints=critical,permitted;DNS:example.org,permitted;DNS:localhost,permitted;URI:prod,permitted;URI:none.invalid,permitted;email:example.org"
        ),
        "",
    );
    assert!(world.line(COMPLETE).ok().stdout.contains("db.other.test (token "));
    all_accept(&world, &verifiers, at, &["company.pem"]);
    // The port has the chain of a service, with the constraints of its issuer.
    world.line("token create --service --san a.example.org").ok();
    until("the port is accepted", || OPENSSL.accepts(&world, acme, "company.pem"), || manager.log());
    all_accept(&world, &verifiers, acme, &["company.pem"]);
    world.line("cert issue --cluster --role client dora --dns dora.example.org -o .").ok();
    let join =
        format!("worker start --manager {} --token-file earlier --data-dir db", world.manager_address());
    for line in [
        "token create --san a.other.test",
        "cert issue --cluster --role client first.last -o .",
        "cert issue --cluster --role client carl -o .",
        "cert issue --cluster --role server 10.1.0.1 -o .",
        "cert issue --cluster --role client --subject CN=ann,emailAddress=ann@other.test -o .",
        "token create --service --san a.other.test",
        "cert issue --cluster --role server a.other.test -o .",
        &join,
    ] {
        world.line(line).failed(1, "CT-1211");
    }
    world.line(&format!("{COMPLETE} --allow-other-names")).ok();
    world.line("token create --san a.other.test").ok();

    // The port for ACME leaves out `localhost`, so that a client with only the company's root gets a certificate.
    world.line("node remove web-1 --yes").ok();
    sign(&world, &format!("{CA}\nnameConstraints=critical,permitted;DNS:example.org"), "");
    world.line(COMPLETE).ok();
    let token = world.line("token create --service --proven --san *.example.org --json").ok().json();
    let directory = format!("https://127.0.0.1:{acme}/acme/directory");
    until(
        "the port is accepted",
        || world.shell(&format!("curl -f --noproxy '*' --cacert company.pem {directory}")).code == 0,
        || manager.log(),
    );
    world.shell(&format!(
        "LEGO_CA_CERTIFICATES=company.pem lego --server {directory} -a -m ops@example.org --eab --kid {} --hmac {} \\
             -d a.example.org --http --http.port 127.0.0.1:{} run", token["id"], token["hmac_key"], port())).ok();
    assert!(!world.line("cluster status").stdout.contains("localhost"));
    assert!(super::company_accepts(&world, ".lego/certificates/a.example.org.crt"));
}

#[test]
fn a_name_that_a_worker_gets_at_its_renewal_is_in_use() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    let token = world.line("token create --san a.example.org --json").ok().json();
    world.write_secret("token", token["token"].as_str().unwrap());
    world
        .start("a", &format!("worker start --manager {} --id a --token-file token", world.manager_address()))
        .end();
    world.line(&format!("token set {} --san a.other.test", token["id"].as_str().unwrap())).ok();
    answer(&world, &format!("{CA}\nnameConstraints=critical,permitted;DNS:example.org"), "");
    assert!(world.line(COMPLETE).failed(1, "CT-1211").stderr.contains("a.other.test (a)"));
}

#[test]
fn only_what_every_ca_permits_is_called_permitted() {
    if !has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    world.line("cert issue --cluster --role server a.corp.test -o .").ok();
    let permits =
        |other: &str| format!("nameConstraints=critical,permitted;DNS:corp.test,permitted;DNS:{other}");
    world.shell(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout company.key -out company.pem -subj /CN=Company -days 3650 \\
             -addext keyUsage=keyCertSign,cRLSign -addext '{}'", permits("upper.test"))).ok();
    answer(&world, &format!("{CA}\n{}", permits("lower.test")), "");
    let signed = world.line(&format!("{COMPLETE} --allow-other-names --json")).ok();
    assert_eq!(signed.json()["company"]["permitted"], serde_json::json!(["dns:corp.test"]));
    assert!(
        signed.stdout.contains("reissue the manually issued certificates")
            && signed.stdout.contains("permitted --san")
    );
    world.line(COMPLETE).ok();
    let refused = world.line("token create --san a.lower.test").failed(1, "CT-1211").stderr;
    assert!(refused.contains("within dns:corp.test\n"), "{refused}");
}
