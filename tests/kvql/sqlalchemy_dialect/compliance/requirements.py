"""What the dialect promises to SQLAlchemy's compliance suite.

Every reason for an exclusion is quoted from the manual, and ``test_compliance.py`` checks that it is still there.
"""

from differences import UNSUPPORTED
from sqlalchemy.testing import exclusions, provision
from sqlalchemy.testing.requirements import SuiteRequirements

# SQLAlchemy leaves these features untested unless a dialect asks for them.
SUPPORTED = """
    aggregate_order_by array_type autocommit boolean_col_expressions check_constraint_reflection comment_reflection
    comment_reflection_full_unicode computed_columns computed_columns_default_persisted
    computed_columns_reflect_persisted computed_columns_stored create_or_replace_view create_table_as
    create_temp_table_as cross_schema_fk_reflection ctes ctes_on_dml ctes_with_update_delete ctes_with_values
    date_historic datetime_historic datetime_interval datetime_literals datetime_timezone datetime_timezone_historic
    deferrable_fks delete_from except_ expression_server_defaults fetch_expression fetch_first fetch_no_order_by
    fetch_offset_with_options fetch_ties fk_constraint_option_reflection_ondelete_noaction
    fk_constraint_option_reflection_ondelete_restrict fk_constraint_option_reflection_onupdate_restrict
    float_or_double_precision_behaves_generically foreign_key_constraint_name_reflection
    foreign_key_constraint_option_reflection_ondelete foreign_key_constraint_option_reflection_onupdate has_temp_table
    identity_columns identity_columns_standard implicit_default_schema index_ddl_if_exists indexes_check_column_order
    indexes_with_expressions infinity_floats inline_check_constraint_reflection intersect isolation_level json_type
    legacy_unconditional_json_extract materialized_views mod_operator_as_percent_sign nullsordering nvarchar_types
    order_by_label_with_expression precision_numerics_enotation_small precision_numerics_many_significant_digits
    precision_numerics_retains_significant_digits reflects_pk_names regexp_match regexp_replace savepoints
    schema_create_delete server_defaults skip_autocommit_rollback supports_bitwise_and supports_bitwise_not
    supports_bitwise_or supports_bitwise_shift supports_bitwise_xor table_ddl_if_exists table_value_constructor
    temp_table_comment_reflection temp_table_names temporary_views time_timezone timestamp_microseconds tuple_in
    unicode_ddl update_from uuid_data_type views window_functions window_range window_range_non_numeric
    window_range_numeric
"""


class Requirements(SuiteRequirements):
    def get_isolation_levels(self, config):
        return {"default": "SERIALIZABLE", "supported": ["SERIALIZABLE", "READ COMMITTED", "AUTOCOMMIT"]}

    def get_order_by_collation(self, config):
        return "C"


# The suite modifies the rule that it gets, so each access must create a new one.
for name in SUPPORTED.split():
    setattr(Requirements, name, property(lambda self: exclusions.open()))
for reason, names in UNSUPPORTED.items():
    for name in names:
        setattr(Requirements, name, property(lambda self, reason=reason: exclusions.closed(reason)))


@provision.temp_table_keyword_args.for_db("kvql")
def make_table_temporary(config, engine):
    return {"prefixes": ["TEMPORARY"]}
