"""Which settings of Salt are refused, on top of Salt's real defaults."""

import pytest
import salt.config

from k8s_core.model.config import salt_settings

MINION = {**salt.config.DEFAULT_MINION_OPTS, "user": "root"}
MASTER = {**salt.config.DEFAULT_MASTER_OPTS, "user": "salt"}
LOCAL = {"file_client": "local"}


@pytest.mark.parametrize(
    ("settings", "name", "value"),
    [
        ({"renderer_whitelist": ["yaml", "mako"]}, "renderer_whitelist", "jinja"),
        ({"renderer_blacklist": ["jinja"]}, "renderer_blacklist", "jinja"),
        ({"disabled_requisites": ["prereq", "require"]}, "disabled_requisites", "require"),
        ({"disabled_requisites": "watch_in"}, "disabled_requisites", "watch_in"),
        ({"global_state_conditions": {"*": ["G@a:b"]}}, "global_state_conditions:*", "G@a:b"),
        ({"global_state_conditions": {"k8s_preflight.passed": "G@a:b"}}, "global_state_conditions:k8s_preflight", "G@a:b"),
        ({"extmod_whitelist": {"utils": []}}, "extmod_whitelist:utils", "[]"),
        ({"extmod_whitelist": {"modules": []}}, "extmod_whitelist:modules", "k8s_config"),
        ({"extmod_whitelist": {"states": ["own"]}}, "extmod_whitelist:states", "own"),
        ({"extmod_blacklist": {"utils": ["own", "k8s_core.errors"]}}, "extmod_blacklist:utils", "k8s_core.errors"),
        ({"extmod_blacklist": {"states": ["k8s_etcd"]}}, "extmod_blacklist:states", "k8s_etcd"),
        ({"whitelist_modules": ["test"]}, "whitelist_modules", "k8s_config"),
        ({"whitelist_state_modules": ["file"]}, "whitelist_state_modules", "k8s_component"),
        ({"disable_modules": ["cmdmod"]}, "disable_modules", "cmdmod"),
        ({"disable_states": ["user"]}, "disable_states", "user"),
        ({"providers": {"service": "debian_service"}}, "providers:service", "debian_service"),
        ({"user": "salt"}, "user", "salt"),
        ({"user": "salt", "sudo_user": "root"}, "sudo_user", "root"),
        ({"module_executors": ["splay", "direct_call"]}, "module_executors", "splay"),
        ({"process_count_max": 1}, "process_count_max", "1"),
        ({"pillar_cache": True}, "pillar_cache", "True"),
        ({"state_data": "terse"}, "state_data", "terse"),
        ({**LOCAL, "use_master_when_local": True}, "file_client", "local"),
        ({**LOCAL, "jinja_sls_env": {"variable_start_string": "<<"}}, "jinja_sls_env:variable_start_string", "<<"),
    ],
)
def test_refused_on_a_minion(settings, name, value):
    (error,) = salt_settings.errors(MINION | settings)
    assert error.startswith(name) and value in error


@pytest.mark.parametrize(
    ("settings", "name", "value"),
    [
        ({"jinja_sls_env": {"BLOCK_START_STRING": "<%"}}, "jinja_sls_env:BLOCK_START_STRING", "<%"),
        ({"jinja_sls_env": {"line_statement_prefix": "#"}}, "jinja_sls_env:line_statement_prefix", "#"),
        ({"jinja_sls_env": {"line_comment_prefix": "//"}}, "jinja_sls_env:line_comment_prefix", "//"),
        ({"file_ignore_glob": ["*.swp", "*.conf"]}, "file_ignore_glob", "haproxy.conf"),
        ({"file_ignore_regex": "/_"}, "file_ignore_regex", "_modules"),
        ({"exclude_ext_pillar": ["file_tree"]}, "exclude_ext_pillar", "file_tree"),
        ({"pillar_cache": True, "memcache_expire_seconds": 30}, "memcache_expire_seconds", "30"),
        ({"max_event_size": 4096}, "max_event_size", "4096"),
    ],
)
def test_refused_on_the_master(settings, name, value):
    (error,) = salt_settings.errors(MASTER | settings, is_master=True)
    assert error.startswith(name) and value in error


@pytest.mark.parametrize(
    "settings",
    [
        {},
        LOCAL,
        {"jinja_sls_env": {"variable_start_string": "<<"}},  # the master's value replaces it
        {"disabled_requisites": ["prereq", "listen"]},
        {"global_state_conditions": {"pkg.uptodate": ["G@a:b"], "cmd": ["G@a:b"]}},
        {"extmod_whitelist": {"grains": []}, "extmod_blacklist": {"modules": ["own"], "utils": ["own"]}},
        {"whitelist_modules": [*salt_settings.SALT_MODULES, *salt_settings.MODULES]},
        {"disable_modules": ["pip"], "providers": {"pkg": "aptpkg"}, "process_count_max": 2},
    ],
)
def test_accepted_on_a_minion(settings):
    assert salt_settings.errors(MINION | settings) == []


@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"jinja_sls_env": {"trim_blocks": True, "block_start_string": "{%", "line_statement_prefix": None}},
        {"jinja_env": {"block_start_string": "<%"}},
        {"file_ignore_regex": [r"(^|/)\.git/"], "file_ignore_glob": ["*.pyc", "*/tests/*"]},
    ],
)
def test_accepted_on_the_master(settings):
    assert salt_settings.errors(MASTER | settings, is_master=True) == []


def test_one_met_condition_is_enough():
    opts = MINION | {"global_state_conditions": {"service": ["G@a:b", "G@c:d"]}}
    assert salt_settings.errors(opts, matches="G@c:d".__eq__) == []
    assert len(salt_settings.errors(opts, matches="G@e:f".__eq__)) == 1


def test_listed_files_exist(helpers):
    paths = [*salt_settings.FILES, *(f"_modules/{name}.py" for name in salt_settings.MODULES)]
    paths += [f"_states/{name}.py" for name in salt_settings.STATES]
    assert [path for path in paths if not (helpers.root / path).is_file()] == []
