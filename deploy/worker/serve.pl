#!/usr/bin/perl
# An example of an application without any code for Quorate. It responds to POST with the text of the body in capitals. The
# worker agent next to it sends each payload. A 2xx response completes the job, and its body becomes the result.
use strict;
use warnings;
use IO::Socket::INET;

$SIG{TERM} = sub { exit 0 };
my $listen = IO::Socket::INET->new(LocalPort => 8080, Listen => 16, ReuseAddr => 1)
    or die "cannot listen on port 8080: $!";
while (my $client = $listen->accept) {
    $client->autoflush(1);
    # Connections are rare and short, so this example handles one at a time.
    local $SIG{ALRM} = sub { die "slow" };
    eval {
        alarm 5;
        my $length = 0;
        while (defined(my $line = <$client>)) {
            $line =~ s/\r?\n$//;
            last if $line eq '';
            $length = $1 if $line =~ /^content-length: *(\d{1,6})$/i;
        }
        my $body = '';
        read($client, $body, $length) if $length;
        my ($status, $answer) = $body =~ /"text"\s*:\s*"([^"]*)"/ ? ('200 OK', uc $1) : ('422 Unprocessable Content', 'no text');
        printf $client "HTTP/1.1 %s\r\ncontent-type: text/plain\r\ncontent-length: %d\r\nconnection: close\r\n\r\n%s",
            $status, length $answer, $answer;
        alarm 0;
    };
    close $client;
}
