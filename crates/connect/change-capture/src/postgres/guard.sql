-- The body of the event trigger's function. It runs as the user of the DDL statement, in its transaction.
DECLARE
    -- The tables that got a full identity in this session. Migrations often add the primary key in a later statement.
    provisional oid[];
    changed oid[];
    t record;
    wanted text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = :publication) THEN
        RETURN;
    END IF;
    provisional := coalesce(nullif(current_setting('vltava.provisional', true), ''), '{}');
    changed := ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass);
    IF tg_tag = 'DROP INDEX' THEN
        changed := ARRAY(SELECT oid FROM pg_class WHERE relreplident = 'i');
    END IF;
    IF current_query() ~* 'replica\s+identity' THEN
        provisional := '{}';
    END IF;
    FOR t IN
        WITH RECURSIVE tree (id) AS (
            SELECT unnest(changed) UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id)
        SELECT c.oid, c.relreplident,
            EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate) AS has_key,
            EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisreplident AND indisvalid) AS has_index,
            NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped AND (attgenerated = 'v'
                OR attgenerated = 's' AND to_jsonb(p) ->> 'pubgencols' = 'n')) AS allows_full
        FROM pg_class c, pg_publication p
        WHERE c.oid = ANY (ARRAY(SELECT id FROM tree)) AND c.relkind = 'r' AND c.relpersistence = 'p'
            AND p.pubname = :publication AND (p.pubupdate OR p.pubdelete)
            AND (p.puballtables OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid
                AND (prrelid = c.oid OR prrelid IN (SELECT relid FROM pg_partition_ancestors(c.oid)))))
    LOOP
        CONTINUE WHEN CASE t.relreplident
            WHEN 'd' THEN t.has_key
            WHEN 'i' THEN t.has_index
            WHEN 'f' THEN t.allows_full AND NOT (t.has_key AND t.oid = ANY (provisional))
        END;
        wanted := CASE WHEN t.has_key THEN 'DEFAULT' WHEN t.allows_full THEN 'FULL' END;
        IF wanted IS NULL THEN
            RAISE WARNING 'the published table % needs a primary key for updates and deletes', t.oid::regclass;
            CONTINUE;
        END IF;
        EXECUTE format('ALTER TABLE ONLY %s REPLICA IDENTITY %s', t.oid::regclass, wanted);
        RAISE NOTICE 'set REPLICA IDENTITY % on % for the publication %', wanted, t.oid::regclass, :publication;
        provisional := CASE wanted WHEN 'FULL' THEN provisional || t.oid ELSE array_remove(provisional, t.oid) END;
    END LOOP;
    PERFORM set_config('vltava.provisional', provisional::text, false);
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'cannot set a replica identity for the publication %: %', :publication, SQLERRM;
END
