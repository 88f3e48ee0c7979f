#!/bin/sh
# Writes the stores of the tests again, with OpenSSL 3 and the keytool of Java 17. Options select the defaults of their predecessors.
set -eu
cd "$(dirname "$0")"
rm -f ./*.p12 ./*.jks ./*.pem

new() {
    name=$1
    shift
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj "/CN=$name" \
        -keyout "$name.key" -out "$name.pem" "$@"
}
export_as() {
    name=$1
    shift
    openssl pkcs12 -export -in broker.pem -inkey broker.key -certfile ca.pem -name broker -passout pass:store-pw -out "$name" "$@"
}
convert() {
    name=$1
    shift
    keytool -importkeystore -srckeystore openssl-3.p12 -srcstorepass store-pw -srcalias broker \
        -destkeystore "$name" -deststorepass store-pw "$@"
}

new ca
new broker -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
new shop -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE
export_as openssl-3.p12
export_as openssl-1.1.p12 -legacy
export_as unprotected.p12 -keypbe NONE -certpbe NONE -nomac
export_as camellia.p12 -keypbe camellia-256-cbc
export_as aes-128.p12 -keypbe aes-128-cbc -certpbe des-ede3-cbc -macalg sha512 -passout pass:pässwort
convert java-17.p12
convert java-8.p12 -J-Dkeystore.pkcs12.legacy
convert java.jks -deststoretype JKS -destkeypass key-pw
keytool -importcert -noprompt -file ca.pem -keystore trust.p12 -storepass trust-pw
keytool -importcert -noprompt -file ca.pem -keystore trust.jks -storepass trust-pw -storetype JKS
openssl pkcs8 -topk8 -in broker.key -passout pass:key-pw | cat - broker.pem ca.pem > encrypted.pem
rm ca.key
