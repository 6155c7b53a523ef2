-- The arguments may be text, json or jsonb, because drivers differ. `format` converts them without a cast, since the cast of a
-- caller's own type would run with the rights of this function. ON CONFLICT fails until a restore has added the primary key.
CREATE OR REPLACE FUNCTION @.enqueue(queue text, payload anycompatible, options anycompatible DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    added bigint;
    payload_text text := CASE WHEN payload IS NOT NULL THEN format('%s', payload) END;
    options_text text := CASE WHEN options IS NOT NULL THEN format('%s', options) END;
BEGIN
    INSERT INTO @.inbox (queue, payload, options, bytes) VALUES (
        queue, payload_text::json, options_text::json,
        coalesce(octet_length(payload_text), 0)::bigint + coalesce(octet_length(options_text), 0)
    ) ON CONFLICT (id) DO NOTHING RETURNING id INTO added;
    IF NOT FOUND THEN
        RAISE unique_violation USING MESSAGE = 'the sequence of the table inbox is behind its rows; advance it with setval';
    END IF;
    RETURN added;
END
$$;
