# What public stacks have around a service: a zone, a validated certificate, keys, endpoints, a file system, and alarms that notify.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.0" }
  }
}

provider "aws" {
  skip_metadata_api_check = true
  default_tags {
    tags = { Stage = var.stage }
  }
}

variable "stage" {
  type = number
}

variable "image" {
  type = string
}

data "aws_regions" "all" {}

data "aws_region" "here" {}

data "aws_availability_zones" "all" {}

data "aws_vpc" "default" {
  default = true
}

data "aws_ssm_parameter" "fluent_bit" {
  name = "/aws/service/aws-for-fluent-bit/stable"
}

data "aws_ssm_parameter" "ami" {
  name = "/aws/service/ecs/optimized-ami/amazon-linux-2023/recommended"
}

data "aws_kms_alias" "ssm" {
  name = "alias/aws/ssm"
}

data "aws_vpc_endpoint_service" "logs" {
  service = "logs"
}

resource "aws_kms_key" "main" {
  description             = "stage ${var.stage}"
  enable_key_rotation     = var.stage == 1
  deletion_window_in_days = 7
}

resource "aws_kms_alias" "main" {
  name          = "alias/shop"
  target_key_id = aws_kms_key.main.key_id
}

resource "aws_vpc" "main" {
  cidr_block                       = "10.20.0.0/16"
  assign_generated_ipv6_cidr_block = true
}

resource "aws_subnet" "main" {
  count                           = 2
  vpc_id                          = aws_vpc.main.id
  availability_zone               = data.aws_availability_zones.all.names[count.index]
  cidr_block                      = cidrsubnet(aws_vpc.main.cidr_block, 8, count.index)
  ipv6_cidr_block                 = cidrsubnet(aws_vpc.main.ipv6_cidr_block, 8, count.index)
  assign_ipv6_address_on_creation = var.stage == 1
}

resource "aws_egress_only_internet_gateway" "main" {
  vpc_id = aws_vpc.main.id
}

resource "aws_route_table" "main" {
  vpc_id = aws_vpc.main.id
  route {
    ipv6_cidr_block        = "::/0"
    egress_only_gateway_id = aws_egress_only_internet_gateway.main.id
  }
}

resource "aws_network_acl" "main" {
  vpc_id     = aws_vpc.main.id
  subnet_ids = slice(aws_subnet.main[*].id, 0, var.stage)
  ingress {
    rule_no    = 100 * var.stage
    action     = "allow"
    protocol   = "tcp"
    cidr_block = "0.0.0.0/0"
    from_port  = 0
    to_port    = 65535
  }
  egress {
    rule_no    = 100
    action     = "allow"
    protocol   = "-1"
    cidr_block = "0.0.0.0/0"
    from_port  = 0
    to_port    = 0
  }
}

resource "aws_vpc_endpoint" "s3" {
  vpc_id          = aws_vpc.main.id
  service_name    = "com.amazonaws.${data.aws_region.here.region}.s3"
  route_table_ids = [aws_route_table.main.id]
}

resource "aws_vpc_endpoint" "logs" {
  vpc_id              = aws_vpc.main.id
  service_name        = data.aws_vpc_endpoint_service.logs.service_name
  vpc_endpoint_type   = "Interface"
  private_dns_enabled = true
  subnet_ids          = slice(aws_subnet.main[*].id, 0, var.stage)
  security_group_ids  = [aws_security_group.tasks.id]
}

resource "aws_flow_log" "main" {
  vpc_id          = aws_vpc.main.id
  traffic_type    = "ALL"
  log_destination = aws_cloudwatch_log_group.main.arn
  iam_role_arn    = aws_iam_role.main.arn
}

# The second stage admits a second client.
resource "aws_ec2_managed_prefix_list" "clients" {
  name           = "clients"
  address_family = "IPv4"
  max_entries    = 5
  dynamic "entry" {
    for_each = range(var.stage)
    content {
      cidr = "192.0.2.${entry.value + 1}/32"
    }
  }
}

resource "aws_security_group" "balancer" {
  vpc_id = aws_vpc.main.id
  ingress {
    protocol        = "tcp"
    from_port       = 443
    to_port         = 443
    prefix_list_ids = [aws_ec2_managed_prefix_list.clients.id]
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_security_group" "tasks" {
  vpc_id = aws_vpc.main.id
  ingress {
    protocol        = "tcp"
    from_port       = 8080
    to_port         = 8080
    security_groups = [aws_security_group.balancer.id]
  }
}

resource "aws_vpc_security_group_egress_rule" "s3" {
  security_group_id = aws_security_group.tasks.id
  ip_protocol       = "-1"
  prefix_list_id    = aws_vpc_endpoint.s3.prefix_list_id
}

resource "aws_route53_zone" "main" {
  name = "shop.test"
}

resource "aws_acm_certificate" "main" {
  domain_name               = "shop.test"
  subject_alternative_names = ["*.shop.test"]
  validation_method         = "DNS"
}

resource "aws_route53_record" "validation" {
  for_each        = { for option in aws_acm_certificate.main.domain_validation_options : option.domain_name => option }
  zone_id         = aws_route53_zone.main.zone_id
  allow_overwrite = true
  name            = each.value.resource_record_name
  type            = each.value.resource_record_type
  records         = [each.value.resource_record_value]
  ttl             = 60
}

resource "aws_acm_certificate_validation" "main" {
  certificate_arn         = aws_acm_certificate.main.arn
  validation_record_fqdns = [for record in aws_route53_record.validation : record.fqdn]
}

resource "aws_lb" "main" {
  name            = "shop"
  subnets         = aws_subnet.main[*].id
  security_groups = [aws_security_group.balancer.id]
}

resource "aws_lb_target_group" "web" {
  vpc_id               = aws_vpc.main.id
  target_type          = "ip"
  protocol             = "HTTP"
  port                 = 8080
  deregistration_delay = 1
  health_check {
    interval = 5
    timeout  = 4
  }
}

resource "aws_lb_listener" "https" {
  load_balancer_arn = aws_lb.main.arn
  port              = 443
  protocol          = "HTTPS"
  certificate_arn   = aws_acm_certificate_validation.main.certificate_arn
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.web.arn
  }
}

resource "aws_route53_record" "www" {
  zone_id = aws_route53_zone.main.zone_id
  name    = "www"
  type    = "A"
  alias {
    name                   = aws_lb.main.dns_name
    zone_id                = aws_lb.main.zone_id
    evaluate_target_health = true
  }
}

resource "aws_efs_file_system" "main" {
  creation_token  = "shop"
  encrypted       = true
  kms_key_id      = aws_kms_key.main.arn
  throughput_mode = var.stage == 1 ? "bursting" : "elastic"
  lifecycle_policy {
    transition_to_ia = "AFTER_${30 * var.stage}_DAYS"
  }
}

resource "aws_efs_mount_target" "main" {
  file_system_id  = aws_efs_file_system.main.id
  subnet_id       = aws_subnet.main[0].id
  security_groups = [aws_security_group.tasks.id]
}

resource "aws_efs_access_point" "main" {
  file_system_id = aws_efs_file_system.main.id
  root_directory {
    path = "/site"
  }
}

resource "aws_efs_backup_policy" "main" {
  file_system_id = aws_efs_file_system.main.id
  backup_policy {
    status = "ENABLED"
  }
}

data "aws_iam_policy_document" "trust" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ecs-tasks.amazonaws.com", "scheduler.amazonaws.com"]
    }
  }
}

resource "aws_iam_role" "main" {
  assume_role_policy = data.aws_iam_policy_document.trust.json
}

resource "aws_iam_role_policy" "main" {
  role   = aws_iam_role.main.id
  policy = jsonencode({ Version = "2012-10-17", Statement = [{ Effect = "Allow", Action = ["logs:*", "ecs:UpdateService"], Resource = "*" }] })
}

resource "aws_iam_instance_profile" "main" {
  role = aws_iam_role.main.name
}

resource "aws_cloudwatch_log_group" "main" {
  name       = "/ecs/shop"
  kms_key_id = var.stage == 1 ? aws_kms_key.main.arn : null
}

resource "aws_cloudwatch_log_metric_filter" "errors" {
  name           = "errors"
  log_group_name = aws_cloudwatch_log_group.main.name
  pattern        = "[level = ERROR, code > ${var.stage}, ...]"
  metric_transformation {
    namespace = "Shop"
    name      = "Errors"
    value     = "1"
  }
}

resource "aws_service_discovery_http_namespace" "main" {
  name = "shop"
}

resource "aws_ecs_cluster" "main" {
  name = "shop"
  service_connect_defaults {
    namespace = aws_service_discovery_http_namespace.main.arn
  }
  setting {
    name  = "containerInsights"
    value = "enabled"
  }
}

# It ends, and does not start, while the file system has the file `broken`.
resource "aws_ecs_task_definition" "web" {
  family                   = "web"
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = 256
  memory                   = 512
  execution_role_arn       = aws_iam_role.main.arn
  volume {
    name = "shared"
    efs_volume_configuration {
      file_system_id = aws_efs_file_system.main.id
    }
  }
  container_definitions = jsonencode([{
    name         = "web"
    image        = var.image
    command      = ["sh", "-c", "echo stage ${var.stage} >/tmp/index.html; httpd -p 8080 -h /tmp; until [ -e /shared/broken ]; do sleep 1; done; echo ERROR 7 it is broken; exit 1"]
    stopTimeout  = 2
    portMappings = [{ containerPort = 8080 }]
    mountPoints  = [{ sourceVolume = "shared", containerPath = "/shared" }]
    logConfiguration = {
      logDriver = "awslogs"
      options   = { awslogs-group = aws_cloudwatch_log_group.main.name, awslogs-region = data.aws_region.here.region, awslogs-stream-prefix = "web" }
    }
  }])
}

resource "aws_ecs_service" "web" {
  name                  = "web"
  cluster               = aws_ecs_cluster.main.id
  task_definition       = aws_ecs_task_definition.web.arn
  launch_type           = "FARGATE"
  desired_count         = 1
  wait_for_steady_state = true
  network_configuration {
    subnets         = aws_subnet.main[*].id
    security_groups = [aws_security_group.tasks.id]
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web.arn
    container_name   = "web"
    container_port   = 8080
  }
  depends_on = [aws_lb_listener.https, aws_iam_role_policy.main]
}

resource "aws_scheduler_schedule" "stop" {
  name                = "stop"
  schedule_expression = "at(2099-01-01T00:00:00)"
  flexible_time_window {
    mode = "OFF"
  }
  target {
    arn      = "arn:aws:scheduler:::aws-sdk:ecs:updateService"
    role_arn = aws_iam_role.main.arn
    input    = jsonencode({ Cluster = aws_ecs_cluster.main.name, Service = aws_ecs_service.web.name, DesiredCount = 0 })
  }
}

resource "aws_sns_topic" "alarms" {
  name              = "alarms"
  display_name      = "stage ${var.stage}"
  kms_master_key_id = aws_kms_alias.main.name
}

data "aws_iam_policy_document" "topic" {
  statement {
    actions   = ["SNS:Publish"]
    resources = [aws_sns_topic.alarms.arn]
    principals {
      type        = "Service"
      identifiers = ["events.amazonaws.com", "cloudwatch.amazonaws.com"]
    }
  }
}

resource "aws_sns_topic_policy" "alarms" {
  arn    = aws_sns_topic.alarms.arn
  policy = data.aws_iam_policy_document.topic.json
}

resource "aws_sns_topic_subscription" "webhook" {
  topic_arn              = aws_sns_topic.alarms.arn
  protocol               = "http"
  endpoint               = "http://127.0.0.1:8025/topic"
  endpoint_auto_confirms = true
}

resource "aws_sns_topic_subscription" "mail" {
  topic_arn = aws_sns_topic.alarms.arn
  protocol  = "email"
  endpoint  = "topic@example.com"
}

resource "aws_cloudwatch_metric_alarm" "errors" {
  alarm_name          = "errors"
  namespace           = "Shop"
  metric_name         = "Errors"
  statistic           = "Sum"
  period              = 60
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = [aws_sns_topic.alarms.arn]
}

resource "aws_cloudwatch_event_rule" "alarms" {
  event_pattern = jsonencode({ source = ["aws.cloudwatch"], detail = { previousState = { value = ["ALARM"] } } })
}

resource "aws_cloudwatch_event_target" "alarms" {
  rule = aws_cloudwatch_event_rule.alarms.name
  arn  = aws_sns_topic.alarms.arn
  input_transformer {
    input_paths    = { name = "$.detail.alarmName" }
    input_template = "\"<name> has ended\""
  }
}

resource "aws_cloudwatch_dashboard" "main" {
  dashboard_name = "shop"
  dashboard_body = jsonencode({ widgets = [{ type = "text", properties = { markdown = "stage ${var.stage}" } }] })
}

output "endpoint" {
  value = aws_vpc_endpoint.logs.dns_entry[0].dns_name
}
