//! The architecture test: rules for the source code that a program can check.
//!
//! Each rule is a function that returns its violations, one message each: `file:line`, what is wrong, and
//! what to write instead. To add a rule, add the function with a unit test that violates it, and a test here.
#![allow(clippy::print_stderr, reason = "prints notes that do not fail the test")]

mod bans;
mod codes;
mod dependencies;
mod files;
mod invariants;
mod licences;
mod modules;
mod source;
mod subjects;
mod words;

use source::Tree;

#[test]
fn i1_crates_use_only_the_layers_below_them() {
    report(dependencies::between_crates());
}

#[test]
fn i1_crates_do_without_forbidden_dependencies() {
    report(dependencies::third_party());
}

#[test]
fn the_table_of_crates_is_correct() {
    report(dependencies::wrong_table_rows(Tree::read()));
}

#[test]
fn versions_are_in_the_workspace_table() {
    report(dependencies::outside_the_table(Tree::read()));
}

#[test]
fn the_program_and_the_tests_share_their_build() {
    report(dependencies::not_shared_with_tests());
}

#[test]
fn every_dependency_has_an_allowed_licence() {
    report(licences::not_allowed(Tree::read()));
}

#[test]
fn i1_banned_calls_do_not_occur() {
    report(bans::violations(Tree::read()));
}

#[test]
fn i3_no_dependency_leads_from_a_node_to_an_issuers_key() {
    report(dependencies::from_node_to_issuer_keys());
}

#[test]
fn i3_nothing_that_nodes_are_made_of_can_sign_for_the_cluster() {
    report(bans::signing_in_nodes(Tree::read()));
}

#[test]
fn modules_do_not_import_each_other_in_circles() {
    report(modules::import_circles(Tree::read()));
}

#[test]
fn the_core_and_the_subjects_import_in_one_direction() {
    report(subjects::against_direction(Tree::read()));
}

#[test]
fn files_of_the_state_machine_do_not_import_each_other_in_circles() {
    report(subjects::file_circles(Tree::read()));
}

#[test]
fn no_crate_is_too_large() {
    report(files::large_crates(Tree::read()));
}

#[test]
fn few_modules_stand_side_by_side() {
    report(modules::too_wide(Tree::read()));
}

#[test]
fn names_and_module_docs_use_the_terms_of_the_field() {
    report(words::home_made(Tree::read()));
}

#[test]
fn every_file_has_a_module_doc() {
    report(files::without_module_doc(Tree::read()));
}

#[test]
fn no_file_is_too_long() {
    let tree = Tree::read();
    for note in files::worth_splitting(tree) {
        eprintln!("note: {note}");
    }
    report(files::too_long(tree));
}

#[test]
fn no_file_contains_a_path_of_the_development_machine() {
    report(files::with_local_paths(Tree::read()));
}

#[test]
fn pages_on_the_code_name_files_that_exist() {
    report(files::named_but_missing(Tree::read()));
}

#[test]
fn every_invariant_has_a_test_with_its_number() {
    report(invariants::unproven(Tree::read()));
}

#[test]
fn every_error_code_has_an_entry_in_troubleshooting() {
    report(codes::unexplained(Tree::read()));
}

/// Fails with all violations at once, so that they can be fixed together.
fn report(violations: Vec<String>) {
    assert!(violations.is_empty(), "\n\n{}\n", violations.join("\n"));
}
