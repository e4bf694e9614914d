//! gRPC, Java and PostgreSQL's clients, which rely on more of TLS than two nodes do.

use std::io::{Read, Write};
use std::path::Path;

use test_requirements::{has_program, has_python_module, missing};

use crate::interop::crl::postgresql::{self, Postgresql};
use crate::support::agents::{TLS, agent, issue, run, run_with, server, world};
use crate::support::harness::{is_reached, open, port, service, until};

const GRPC: &str = r#"
import concurrent.futures, grpc, sys
ca, key, chain = (open("certs/" + name, "rb").read() for name in ("ca.crt", "node.test.key", "node.test.crt"))
role, address = sys.argv[1], "127.0.0.1:" + sys.argv[2]
if role == "serve":
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("test", methods)])
    server.add_insecure_port(address)
    server.add_secure_port("127.0.0.1:" + sys.argv[3], grpc.ssl_server_credentials([(key, chain)], ca, True))
    server.start()
    server.wait_for_termination()
tls = grpc.ssl_channel_credentials(ca, key, chain)
channel = grpc.secure_channel(address, tls) if role == "tls" else grpc.insecure_channel(address)
assert channel.unary_unary("/test/Echo")(b"hello", timeout=60) == b"hello"
"#;

#[test]
fn grpc_clients_reach_a_listener_and_a_peer_reaches_a_grpc_server() {
    if !has_python_module("grpc") {
        return;
    }
    let world = world();
    let [plain, tls, at, with_alpn, without] = [(); 5].map(|()| port());
    world.write("echo.py", GRPC);
    let _server = server(&world, &format!("python3 echo.py serve {plain} {tls}"), tls);
    let peer = format!("transport: tcp, id: by-name, address: '127.0.0.1:{tls}'");
    let config = format!(
        "{TLS}listeners: [{{transport: tcp, address: '127.0.0.1:{at}', forward: 'grpc://127.0.0.1:{plain}', allow: any}}]
peers: [{{{peer}, listen: {with_alpn}, alpn: h2}}, {{{peer}, listen: {without}}}]"
    );
    let (agent, _) = agent(&world, "a", &config);
    for call in [format!("tls {at}"), format!("plain {with_alpn}")] {
        let (code, said) = run(&world, &format!("python3 echo.py {call}"));
        assert_eq!(code, 0, "{said}\n{}", agent.log());
    }
    assert!(!is_reached(without));
    let failures = || world.line("node failures --data-dir a").ok().stdout;
    until("the hint names the key", || failures().contains("set `alpn: h2`"), failures);
}

#[test]
fn a_listener_selects_the_protocol_of_its_service() {
    if !has_program("openssl") {
        return;
    }
    let (world, usual, own) = (world(), port(), port());
    let rest = format!("transport: tcp, forward: {}, allow: any", service());
    let config = format!(
        "{TLS}listeners: [{{address: '127.0.0.1:{usual}', {rest}}}, {{address: '127.0.0.1:{own}', alpn: [h2, mqtt], {rest}}}]"
    );
    let _agent = agent(&world, "a", &config);
    for (at, offered, expected) in [
        (usual, "h2,http/1.1", "ALPN protocol: http/1.1"),
        (usual, "h2", "ALPN protocol: h2"),
        (usual, "mqtt", "No ALPN negotiated"),
        (own, "http/1.1,h2", "ALPN protocol: h2"),
        (own, "mqtt", "ALPN protocol: mqtt"),
    ] {
        let own = "-cert certs/caller.test.crt -key certs/caller.test.key";
        let (_, said) =
            run(&world, &format!("openssl s_client -connect 127.0.0.1:{at} -alpn {offered} {own}"));
        assert!(said.contains(expected), "{offered}: {said}");
    }
}

const JAVA_WITH_TWO_KEYS: &str = r#"
import java.io.*; import java.security.*; import javax.net.ssl.*;
public class Call {
    static final char[] PASSWORD = "changeit".toCharArray();
    static KeyStore open(String file) throws Exception { return KeyStore.getInstance(new File(file), PASSWORD); }
    public static void main(String[] args) throws Exception {
        var trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(open("trust.p12"));
        for (var files : new String[][] {{"certs", "other"}, {"other", "certs"}}) {
            var store = KeyStore.getInstance("PKCS12");
            store.load(null, null);
            for (int index = 0; index < 2; index++) {
                var own = open(files[index] + ".p12");
                store.setKeyEntry("key" + index, own.getKey("app", PASSWORD), PASSWORD, own.getCertificateChain("app"));
            }
            var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
            keys.init(store, PASSWORD);
            var context = SSLContext.getInstance("TLS");
            context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
            var socket = context.getSocketFactory().createSocket("127.0.0.1", Integer.parseInt(args[0]));
            socket.getOutputStream().write("GET / HTTP/1.1\r\n\r\n".getBytes());
            System.out.print((char) socket.getInputStream().read());
        }
    }
}
"#;

#[test]
fn java_chooses_its_key_by_the_cas_that_a_listener_names() {
    if !has_program("java") {
        return;
    }
    let (world, at) = (world(), port());
    world.line("cert ca --cn Other -o other").ok();
    issue(&world, "other", "caller.test", &[]);
    world.write_secret("password", "changeit");
    world.line("cert export --trust certs/ca.crt --passphrase-file password -o trust.p12").ok();
    for dir in ["certs", "other"] {
        let own = format!("{dir}/caller.test.crt --key {dir}/caller.test.key");
        world.line(&format!("cert export {own} --passphrase-file password --alias app -o {dir}.p12")).ok();
    }
    let listener = format!("transport: tcp, address: '127.0.0.1:{at}', forward: {}, allow: any", service());
    let (agent, _) = agent(&world, "a", &format!("{TLS}listeners: [{{{listener}}}]"));
    world.write("Call.java", JAVA_WITH_TWO_KEYS);
    let (code, said) = run(&world, &format!("java Call.java {at}"));
    assert!(code == 0 && said.starts_with("HH"), "{said}\n{}", agent.log());
}

const JDBC_DRIVER: &str = "/usr/share/java/postgresql.jar";
const JDBC_TIMEOUT: &str = r#"
public class Query {
    public static void main(String[] args) throws Exception {
        var statement = java.sql.DriverManager.getConnection(args[0]).createStatement();
        statement.setQueryTimeout(1);
        statement.execute("SELECT pg_sleep(80)");
    }
}
"#;

#[test]
fn a_postgres_listener_forwards_the_cancel_requests_of_its_own_sessions_only() {
    let Some(programs) = postgresql::programs().filter(|_| has_program("java")) else { return };
    if !Path::new(JDBC_DRIVER).exists() {
        return missing("PostgreSQL's JDBC driver is not installed");
    }
    let (world, at) = (world(), port());
    issue(&world, "certs", "proxy.test", &[]);
    let psql = format!("{}/psql -wAt", programs.display());
    // Only the listener's source address may log in as `ann`.
    let access = "host all postgres 127.0.0.1/32 trust\nhost all ann 127.0.0.2/32 trust";
    let database = Postgresql::with(&world, programs, access, &[]);
    let directly = |query| {
        run_with(&world, &format!("{psql} postgresql://postgres@127.0.0.1:{}", database.port), query).1
    };
    directly("CREATE USER ann");
    let listener = format!("address: '127.0.0.1:{at}', forward: {}, forward_from: 127.0.0.2", database.port);
    let (agent, _) =
        agent(&world, "a", &format!("{TLS}listeners: [{{transport: postgres, {listener}, allow: any}}]"));

    let url =
        format!("postgresql://127.0.0.1:{at}/postgres?user=ann&sslmode=verify-ca&sslrootcert=certs/ca.crt");
    let own = format!("{url}&sslcert=certs/caller.test.crt&sslkey=certs/caller.test.key");
    let mut words: Vec<&str> = psql.split(' ').collect();
    words.extend([&own, "-c", "SELECT pg_sleep(80)"]);
    let query = world.daemon_with(world.command_of(words[0].as_ref(), &words[1..]));
    let sleeping =
        || directly("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'").trim().parse::<u32>();
    until("the query runs", || sleeping().is_ok(), || query.log());
    let mut guess = open(at);
    guess.write_all(&[16, 80_877_102, sleeping().unwrap(), 7].map(u32::to_be_bytes).concat()).unwrap();
    assert_eq!(guess.read(&mut [0]).unwrap(), 0);
    agent.wait_for_log("a cancel request names no open session");
    query.signal(rustix::process::Signal::INT);
    query.wait_for_log("canceling statement due to user request");

    world.write_secret("password", "changeit");
    let own = "certs/caller.test.crt --key certs/caller.test.key";
    world.line(&format!("cert export {own} --passphrase-file password --alias user -o ann.p12")).ok();
    world.write("Query.java", JDBC_TIMEOUT);
    let (_, said) = run(
        &world,
        &format!("java -cp {JDBC_DRIVER} Query.java jdbc:{url}&sslkey=ann.p12&sslpassword=changeit"),
    );
    assert!(said.contains("canceling statement due to user request"), "{said}\n{}", agent.log());
}
