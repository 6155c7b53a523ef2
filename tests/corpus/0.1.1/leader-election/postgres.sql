SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.quorate_elections (
    election text NOT NULL COLLATE pg_catalog."C",
    token bigint NOT NULL,
    holder text,
    process bigint,
    ttl_ms integer NOT NULL,
    metadata text,
    since timestamp with time zone,
    revoked_by text,
    revoked_reason text,
    version bigint NOT NULL,
    renewed_at timestamp with time zone DEFAULT now() NOT NULL
);
INSERT INTO public.quorate_elections VALUES ('released', 1886144328490811, NULL, NULL, 0, NULL, NULL, NULL, NULL, 8708952321996955338, '2027-01-01 01:36:43.146364+00');
INSERT INTO public.quorate_elections VALUES ('held', 1886144331776000, 'old', -7485449713476085839, 3000, 'é:80', '2027-01-01 01:36:46.25+00', NULL, NULL, 7560276683592740305, '2027-01-01 01:36:46.258055+00');
INSERT INTO public.quorate_elections VALUES ('revoked', 1886144335059091, 'old', 455952549263174126, 3000, 'é:80', '2027-01-01 01:36:49.381+00', 'anonymous', 'maintenance', 1253996644413464091, '2027-01-01 01:36:49.472135+00');
ALTER TABLE ONLY public.quorate_elections
    ADD CONSTRAINT quorate_elections_pkey PRIMARY KEY (election);
