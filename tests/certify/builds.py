from tests.support import markers

FORGETFUL = markers.with_statement("save_cursor", "RETURN NEXT v_call; RETURN;")
